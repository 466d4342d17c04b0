//! Measures the throughput of TCP streams between network namespaces.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::Host;

use crate::figures::percentile;

const ROUNDS: usize = 15;
/// The size of each write.
const PART_BYTES: usize = 128 << 10;

pub struct Link {
    pub from: Host,
    pub to: Host,
}

/// The median throughput of each link in Gbit/s. The links take turns, so that other load affects them alike.
pub fn throughputs<const N: usize>(links: [&Link; N], bytes: usize) -> Result<[f64; N]> {
    let mut samples = links.map(|_| Vec::new());
    for _ in 0..ROUNDS {
        for (times, link) in samples.iter_mut().zip(links) {
            times.push(time_stream(link, bytes)?);
        }
    }
    Ok(samples.map(|times| (bytes * 8) as f64 / percentile(&times, 50).as_secs_f64() / 1e9))
}

/// Sends a stream, and measures the time until everything has arrived.
fn time_stream(link: &Link, bytes: usize) -> Result<Duration> {
    let listener = link.to.run(|| TcpListener::bind(link.to.socket(0)))?;
    let at = listener.local_addr()?;
    let mut sender = link.from.run(|| TcpStream::connect(at))?;
    let (mut receiver, _) = listener.accept()?;

    let start = Instant::now();
    let (sent, received) = thread::scope(|scope| {
        let sending = scope.spawn(move || {
            let part = vec![0_u8; PART_BYTES];
            (0..bytes / PART_BYTES).try_for_each(|_| sender.write_all(&part))?;
            sender.shutdown(Shutdown::Write)
        });

        let (mut part, mut received) = (vec![0_u8; PART_BYTES], 0);
        let end = loop {
            match receiver.read(&mut part) {
                Ok(0) => break Ok(received),
                Ok(length) => received += length,
                Err(error) => break Err(error),
            }
        };
        (sending.join(), end)
    });
    let time = start.elapsed();

    sent.ok().context("the sender has panicked")??;
    ensure!(received? == bytes, "a part of the stream was lost");
    Ok(time)
}
