//! Looks up the addresses of hosts, for the connections to a store and between nodes.
//!
//! While the first name server is down, each look-up takes 5 s, which is longer than an attempt to connect may take. So
//! a look-up outlives its caller, and callers use the last addresses meanwhile.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

/// The end of the error for a name whose first look-up has not ended yet.
const SLOW_LOOK_UP: &str = "the name server has not answered yet";
/// How long a caller waits for a look-up if the host has no addresses yet.
const FIRST_WAIT: Duration = Duration::from_millis(750);
/// How long a caller waits for a look-up before it takes the last addresses.
const WAIT: Duration = Duration::from_millis(100);

type LookUp = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// What is known of one host.
#[derive(Default)]
struct Host {
    addresses: Vec<SocketAddr>,
    /// Why the last look-up has failed.
    failure: Option<String>,
    is_looking_up: bool,
}

impl Host {
    fn learn(&mut self, found: io::Result<Vec<SocketAddr>>) {
        self.is_looking_up = false;
        self.failure = found.as_ref().err().map(ToString::to_string);
        // Only the text tells a name that is gone from a name server that is away. These are glibc's and musl's.
        let is_gone = |why: &str| why.contains("not known") || why.contains("does not resolve");
        if found.is_ok() || self.failure.as_deref().is_some_and(is_gone) {
            self.addresses = found.unwrap_or_default();
        }
    }
}

/// The last addresses of each host. Clones share them.
#[derive(Clone)]
pub struct Addresses {
    hosts: Arc<Mutex<HashMap<String, watch::Sender<Host>>>>,
    look_up: LookUp,
}

impl std::fmt::Debug for Addresses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Addresses").finish_non_exhaustive()
    }
}

impl Default for Addresses {
    /// Asks the system's resolver.
    fn default() -> Self {
        let look_up = |name: &str| (name, 0).to_socket_addrs().map(Iterator::collect);
        Self { hosts: Arc::default(), look_up: Arc::new(look_up) }
    }
}

impl Addresses {
    /// Looks `name` up, and returns its addresses with the port 0. Takes less than a second.
    ///
    /// # Errors
    /// The name is unknown, or no look-up has succeeded yet.
    pub async fn of(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = name.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, 0)]);
        }
        let known = self.hosts.lock().entry(name.to_owned()).or_default().clone();
        if known.send_if_modified(|host| !std::mem::replace(&mut host.is_looking_up, true)) {
            let (known, name, look_up) = (known.clone(), name.to_owned(), Arc::clone(&self.look_up));
            tokio::task::spawn_blocking(move || {
                let found = look_up(&name);
                known.send_modify(|host| host.learn(found));
            });
        }
        let wait = if known.borrow().addresses.is_empty() { FIRST_WAIT } else { WAIT };
        _ = timeout(wait, known.subscribe().wait_for(|host| !host.is_looking_up)).await;
        let host = known.borrow();
        if host.addresses.is_empty() {
            let why = host.failure.as_deref().unwrap_or(SLOW_LOOK_UP);
            return Err(io::Error::other(format!("cannot look up {name}: {why}")));
        }
        Ok(host.addresses.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_look_up_outlives_its_caller_and_the_last_addresses_serve_meanwhile() {
        let (name_server, answers) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
        let answers = Mutex::new(answers);
        let look_up = move |_: &str| answers.lock().recv().map_err(io::Error::other)?;
        let addresses = Addresses { look_up: Arc::new(look_up), ..Addresses::default() };
        let answer = async |found| {
            name_server.send(found).unwrap();
            let mut host = addresses.hosts.lock()["store"].subscribe();
            host.wait_for(|host| !host.is_looking_up).await.unwrap();
        };
        let found = vec![SocketAddr::from(([127, 0, 0, 1], 0))];

        assert!(addresses.of("store").await.unwrap_err().to_string().ends_with(SLOW_LOOK_UP));
        answer(Ok(found.clone())).await;
        assert_eq!(addresses.of("store").await.unwrap(), found);
        answer(Err(io::Error::other("Temporary failure in name resolution"))).await;
        assert_eq!(addresses.of("store").await.unwrap(), found);
        answer(Err(io::Error::other("Name or service not known"))).await;
        assert!(addresses.of("store").await.unwrap_err().to_string().ends_with("not known"));
    }
}
