//! The apps of the whole-system test: an HTTP server on port 80. Usage: `ledger APP`
//!
//! Every response identifies the instance. With `VERSION=broken` its status is 500.
//!
//! | request | effect |
//! |---|---|
//! | `POST /NUMBER` | appends a line to `/data/lines`, and responds once it is written |
//! | `GET /via/HOST` | relays the response of that host |

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::{env, thread};

use serde_json::{Value, json};

const PORT: u16 = 80;

fn main() -> io::Result<()> {
    let task = env::var("MESOS_TASK_ID").map_err(io::Error::other)?;
    let lock = Path::new("/data").exists().then(lock_volume).transpose()?;
    let volume = lock.as_ref().map(|_| name_volume(&task)).transpose()?;
    let identity = json!({"app": env::args().nth(1), "task": task, "version": env::var("VERSION").ok(), "volume": volume});
    for client in TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?.incoming().flatten() {
        let identity = identity.clone();
        thread::spawn(move || serve(&client, identity));
    }
    Ok(())
}

fn append(line: &str) -> io::Result<()> {
    File::options().create(true).append(true).open("/data/lines")?.write_all(format!("{line}\n").as_bytes())
}

fn lock_volume() -> io::Result<File> {
    let lock = File::create("/data/lock")?;
    if lock.try_lock().is_err() {
        append("second writer")?;
    }
    Ok(lock)
}

/// Returns the volume's name, which is the id of its first task.
fn name_volume(task: &str) -> io::Result<String> {
    if !Path::new("/data/name").exists() {
        fs::write("/data/name.new", task)?;
        fs::rename("/data/name.new", "/data/name")?;
    }
    fs::read_to_string("/data/name")
}

/// Serves the requests of one connection. They have no bodies.
fn serve(mut client: &TcpStream, mut identity: Value) -> io::Result<()> {
    identity["ip"] = json!(client.local_addr()?.ip());
    let status = if identity["version"] == "broken" { "500 Broken" } else { "200 OK" };
    let body = identity.to_string();
    let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut lines = BufReader::new(client).lines().map_while(Result::ok);
    while let Some(request) = lines.next() {
        let headers: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
        let target = request.trim_end_matches(" HTTP/1.1");
        if let Some(host) = target.strip_prefix("GET /via/") {
            let mut upstream = TcpStream::connect((host, PORT))?;
            upstream.write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n")?;
            return io::copy(&mut upstream, &mut client).map(drop);
        }
        if let Some(number) = target.strip_prefix("POST /") {
            append(number)?;
        }
        client.write_all(response.as_bytes())?;
        if headers.iter().any(|header| header.eq_ignore_ascii_case("connection: close")) {
            break;
        }
    }
    Ok(())
}
