//! Measures the producer, with one call for each message: `producer_rate URL TOPIC COUNT [KEYS]`.
//!
//! The messages are those of `narad bench`: JSON strings of 256 bytes. With `KEYS`, they take turns among that many
//! keys. Prints the messages per second.

use std::{env, error::Error, time::Instant};

use narad_client::{Client, NewMessage};

const SIZE: usize = 256;
/// Equal messages would be compressed to almost nothing.
const DIFFERENT: usize = 1000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [url, topic, count, rest @ ..] = &*arguments else {
        return Err("the arguments are URL TOPIC COUNT [KEYS]".into());
    };
    let count: u32 = count.parse()?;
    let keys: Vec<String> = match rest.first() {
        Some(keys) => (0..keys.parse::<u32>()?.max(1)).map(|key| format!("k{key}")).collect(),
        None => vec![String::new()],
    };
    let letters = || (2..SIZE).map(|_| rand::random_range('a'..='z')).collect::<String>();
    let payloads: Vec<String> = (0..DIFFERENT).map(|_| format!("\"{}\"", letters())).collect();
    let producer = Client::new(url)?.producer(topic);

    let begun = Instant::now();
    for (payload, key) in payloads.iter().cycle().zip(keys.iter().cycle()).take(count.try_into()?) {
        producer.send(NewMessage::new(payload).key(key)).await?;
    }
    producer.close().await?;

    println!("{:.0}", f64::from(count) / begun.elapsed().as_secs_f64());
    Ok(())
}
