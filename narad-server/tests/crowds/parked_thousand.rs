//! The built binary with thousands of consumers that wait on an idle topic. They use no CPU time, one message wakes one
//! of them, and other clients are still served.

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use test_support::{
    clean_env,
    real_broker::{self, Broker, serve},
};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{Instant, timeout},
};

const BOUND: Duration = Duration::from_secs(60);

/// Returns the process's CPU time in clock ticks, usually hundredths of a second.
fn ticks(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    // The name in parentheses may contain anything. User and system time are fields 14 and 15.
    let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
}

/// Returns how many consumers of this process may wait, at most `most`.
fn crowd(most: usize) -> usize {
    let hard = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: hard, maximum: hard });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 8 * 3).unwrap().saturating_sub(50).min(most)
}

async fn in_flight(client: &real_broker::Client, expected: usize) {
    let line = format!("narad_http_requests_in_flight {expected}\n");
    let asking = async {
        while !client.get("/metrics").await.body.contains(&line) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(BOUND, asking).await.unwrap_or_else(|_| panic!("not {expected} in flight"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_parked_consumers_cost_nothing_and_one_message_wakes_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve(dir.path());
    command.env("NARAD_HTTP_MAX_CONSUME_WAIT", "5m").env("NARAD_HTTP_SHUTDOWN_GRACE", "5m");
    let broker = Broker::spawn(command).unwrap();
    broker.ready().await;
    broker.create_topic("t").await;
    let (client, address) = (broker.client("t"), broker.url().replace("http://", ""));
    let count = crowd(1000);
    let mut parked = Vec::new();
    for _ in 0..count {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream
            .write_all(b"GET /v1/topics/t/consume?wait=5m HTTP/1.1\r\nhost: localhost\r\n\r\n")
            .await
            .unwrap();
        parked.push(stream);
    }
    in_flight(&client, count + 1).await;
    // Wait for the work that follows the start and the opening of partitions.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (before, begin) = (ticks(broker.pid()), Instant::now());
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (spent, of) = (ticks(broker.pid()) - before, begin.elapsed().as_millis() / 10);
    eprintln!("{count} parked consumers: {spent} of {of} ticks");
    assert!(u128::from(spent) * 10 < of, "{spent} of {of} ticks");

    assert_eq!(client.produce("", "one").await.status, 202);
    in_flight(&client, count).await;
    // The first consumer in line is not necessarily the first to connect.
    let (mut served, mut bytes) = (0, [0; 1024]);
    for stream in &parked {
        match stream.try_read(&mut bytes) {
            Ok(read) => {
                assert!(
                    bytes[..read].starts_with(b"HTTP/1.1 200"),
                    "{}",
                    String::from_utf8_lossy(&bytes[..read])
                );
                served += 1;
            }
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
        }
    }
    assert_eq!(served, 1);
    drop(parked);
    let left = Instant::now();
    in_flight(&client, 1).await;
    // If the broker did not notice a disconnected consumer, the message would return only after 30 s.
    assert!(left.elapsed() < Duration::from_secs(25), "{:?}", left.elapsed());
    assert!(broker.terminate().await.success());
}

/// The credentials of `user`, whose password is its name.
fn basic(user: &str) -> String {
    use base64::{Engine, engine::general_purpose::STANDARD};
    format!("Basic {}", STANDARD.encode(format!("{user}:{user}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn two_thousand_parked_consumers_of_one_user_stop_neither_that_user_nor_others() {
    const PARKED: usize = 2000;
    if crowd(PARKED) < PARKED {
        test_support::clean_env::report_skip("2,000 parked consumers, which need more open files");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut command = clean_env::narad();
    command.args(["serve", "--addr", "127.0.0.1:0", "--data-dir"]).arg(dir.path());
    command.env("NARAD_ADMIN_PASSWORD", "admin");
    command.env("NARAD_HTTP_MAX_CONSUME_WAIT", "5m").env("NARAD_HTTP_SHUTDOWN_GRACE", "5m");
    let broker = Broker::spawn(command).unwrap();
    broker.ready().await;
    let http = clean_env::client_builder().timeout(BOUND).build().unwrap();
    let send = async |user: &str, method: &str, path: &str, body: String| {
        let method = method.parse::<reqwest::Method>().unwrap();
        let request =
            http.request(method, format!("{}{path}", broker.url())).header("authorization", basic(user));
        let answer = request.body(body).send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    };
    let topic = |name: &str| format!("{{\"name\":\"{name}\"}}");
    for name in ["jobs", "other"] {
        assert_eq!(send("admin", "POST", "/v1/topics", topic(name)).await.0, 201);
    }
    for user in ["service", "guest"] {
        let grants =
            "[{\"action\":\"produce\",\"patterns\":[\"*\"]},{\"action\":\"consume\",\"patterns\":[\"*\"]}]";
        let new = format!("{{\"username\":\"{user}\",\"password\":\"{user}\",\"grants\":{grants}}}");
        assert_eq!(send("admin", "POST", "/v1/users", new).await.0, 201);
    }

    let (address, credentials) = (broker.url().replace("http://", ""), basic("service"));
    let mut parked = Vec::new();
    for _ in 0..PARKED {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        let head = "GET /v1/topics/jobs/consume?wait=5m HTTP/1.1\r\nhost: localhost\r\nauthorization: ";
        stream.write_all(format!("{head}{credentials}\r\n\r\n").as_bytes()).await.unwrap();
        parked.push(stream);
    }
    let in_flight = async |expected: usize| {
        let line = format!("narad_http_requests_in_flight {expected}\n");
        let begun = Instant::now();
        while !send("admin", "GET", "/metrics", String::new()).await.1.contains(&line) {
            assert!(begun.elapsed() < BOUND, "not {expected} in flight");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    in_flight(PARKED + 1).await;

    for user in ["service", "guest"] {
        assert_eq!(send(user, "POST", "/v1/topics/other/produce", user.to_owned()).await.0, 202);
        let (status, message) = send(user, "GET", "/v1/topics/other/consume?wait=10s", String::new()).await;
        assert!(status == 200 && message.contains(user), "{status}: {message}");
    }
    assert_eq!(send("guest", "POST", "/v1/topics/jobs/produce", "a job".to_owned()).await.0, 202);
    in_flight(PARKED).await;
    drop(parked);
    in_flight(1).await;
    assert!(broker.terminate().await.success());
}
