//! Requests about the broker itself.

use hyper::{Method, StatusCode};
use serde_json::json;

use super::{
    Client, ClientError, Result,
    http::Success,
    model::{Activity, Backup, Members, Readiness, Restore},
};

impl Client {
    /// Returns true if the broker is alive, and false while it shuts down.
    pub async fn is_alive(&self) -> Result<bool> {
        match self.probe("healthz", "ok").await {
            Ok(_) => Ok(true),
            Err(ClientError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the broker's readiness. If it is not ready, the error says why.
    pub async fn readiness(&self) -> Result<Readiness> {
        self.probe("readyz", "ready").await
    }

    /// Asks a health check, whose answer must have this `status`.
    async fn probe(&self, route: &'static str, status: &str) -> Result<Readiness> {
        let answer: Readiness = self.json(self.outside_v1(Method::GET, route)?).await?;
        if answer.status == status {
            return Ok(answer);
        }
        Err(self.not_understood(format!("/{route}"), format!("its status is not {status}")))
    }

    /// Returns the nodes of the cluster.
    pub async fn members(&self) -> Result<Members> {
        self.json(self.request(Method::GET, &["cluster", "members"])?).await
    }

    /// Returns the present activity of each topic, without samples.
    pub async fn activity(&self) -> Result<Activity> {
        self.json(self.request(Method::GET, &["activity"])?.query(&[("since", i64::MAX)])).await
    }

    /// Begins a backup.
    pub async fn begin_backup(&self, to: &str) -> Result<Backup> {
        let request = self.request(Method::POST, &["backups"])?.json(&json!({ "to": to }));
        self.json(request.expecting(Success::ACCEPTED)).await
    }

    /// Returns the progress of a backup.
    pub async fn backup(&self, id: &str) -> Result<Backup> {
        self.json(self.request(Method::GET, &["backups", id])?).await
    }

    /// Begins to restore a topic of the backup `from`.
    pub async fn begin_restore(&self, from: &str, topic: &str, new_name: Option<&str>) -> Result<Restore> {
        let body = json!({ "from": from, "topic": topic, "as": new_name });
        self.json(self.request(Method::POST, &["restores"])?.json(&body).expecting(Success::ACCEPTED)).await
    }

    /// Returns the status of a restore.
    pub async fn restore(&self, id: &str) -> Result<Restore> {
        self.json(self.request(Method::GET, &["restores", id])?).await
    }

    /// Cancels the backup that runs, and returns it. `None` if none runs.
    pub async fn cancel_backup(&self) -> Result<Option<Backup>> {
        #[derive(serde::Deserialize)]
        struct List {
            backups: Vec<Backup>,
        }
        let List { backups } = self.json(self.request(Method::GET, &["backups"])?).await?;
        let Some(running) = backups.iter().find(|backup| backup.state == "running") else { return Ok(None) };
        let request = self.request(Method::DELETE, &["backups", &running.id])?;
        self.json(request.expecting(Success::OK)).await.map(Some)
    }

    /// Returns the metrics as Prometheus text.
    pub async fn metrics(&self) -> Result<String> {
        let response = self.send(self.outside_v1(Method::GET, "metrics")?).await?;
        let (text, asked) = self.text(response)?;
        if text.lines().any(|line| line.starts_with("narad_")) {
            return Ok(text);
        }
        Err(self.not_understood(asked, "it has no metric of a broker".into()))
    }
}
