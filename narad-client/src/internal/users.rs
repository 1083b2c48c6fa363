//! Requests about users.

use hyper::Method;
use serde::Serialize;
use serde_json::json;

use super::{
    Client, ClientError, Credentials, Result, Secret,
    http::Success,
    model::{Grant, User},
};

#[derive(Serialize)]
struct NewPassword<'a> {
    new_password: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_password: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    scram: bool,
}

impl Client {
    /// Creates a user.
    pub async fn create_user(
        &self,
        name: &str,
        password: &Secret,
        grants: &[Grant],
        limits: &impl Serialize,
    ) -> Result<User> {
        let new =
            json!({ "username": name, "password": text(password)?, "grants": grants, "limits": limits });
        self.json(self.request(Method::POST, &["users"])?.json(&new).expecting(Success::CREATED)).await
    }

    /// Returns all users in name order.
    pub async fn users(&self) -> Result<Vec<User>> {
        self.json(self.request(Method::GET, &["users"])?).await
    }

    /// Deletes a user.
    pub async fn delete_user(&self, name: &str) -> Result<()> {
        self.send(self.request(Method::DELETE, &["users", name])?).await.map(drop)
    }

    /// Frees a transactional id of Kafka from its user.
    pub async fn release_transactional_id(&self, id: &str) -> Result<()> {
        let body = json!({ "transactional_id": id });
        let request = self.request(Method::POST, &["transactions", "release"])?.json(&body);
        self.send(request.expecting(Success::NO_CONTENT)).await.map(drop)
    }

    /// Replaces all grants of a user.
    pub async fn set_grants(&self, name: &str, grants: &[Grant]) -> Result<User> {
        let body = json!({ "grants": grants });
        self.json(self.request(Method::PUT, &["users", name, "grants"])?.json(&body)).await
    }

    /// Changes the limits of a user.
    pub async fn set_limits(&self, name: &str, limits: &impl Serialize) -> Result<User> {
        self.json(self.request(Method::PATCH, &["users", name, "limits"])?.json(limits)).await
    }

    /// Changes a user's password. For the client's own user, also sends the current one. `scram` asks for keys for SCRAM.
    pub async fn set_password(&self, name: &str, password: &Secret, scram: bool) -> Result<()> {
        let current_password = match &self.credentials {
            Some(Credentials::Password(user, current)) if user == name => Some(text(current)?),
            _ => None,
        };
        let body = NewPassword { new_password: text(password)?, current_password, scram };
        let request = self.request(Method::PUT, &["users", name, "password"])?.json(&body);
        self.send(request.expecting(Success::NO_CONTENT)).await.map(drop)
    }
}

/// Returns the password as text, because JSON cannot hold other bytes.
fn text(password: &Secret) -> Result<&str> {
    password.expose_text().ok_or(ClientError::PasswordBytes)
}
