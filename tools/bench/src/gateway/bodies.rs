//! An app that sends and takes large bodies at next to no cost: `GET /N` returns N bytes, and any body is read and dropped.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

const CHUNK: usize = 256 << 10;

/// Serves until the process ends.
pub fn serve(address: SocketAddr) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer(&stream));
        }
    });
    Ok(())
}

fn answer(mut stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let zeros = vec![0; CHUNK];
    let mut reader = BufReader::with_capacity(CHUNK, stream);

    loop {
        let (mut remaining, upload) = read_head(&mut reader)?;
        io::copy(&mut reader.by_ref().take(upload), &mut io::sink())?;

        stream.write_all(format!("HTTP/1.1 200 OK\r\nContent-Length: {remaining}\r\n\r\n").as_bytes())?;
        while remaining > 0 {
            remaining -= stream.write(&zeros[..remaining.min(CHUNK)])?;
        }
    }
}

/// Returns the lengths of the response and of the request's body.
fn read_head(reader: &mut BufReader<&TcpStream>) -> io::Result<(usize, u64)> {
    let mut lines = reader.lines();
    let start = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let download = start.split(' ').nth(1).and_then(|path| path.strip_prefix('/')?.parse().ok());

    let mut upload = 0;
    for line in lines {
        let line = line?.to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(length) = line.strip_prefix("content-length:") {
            upload = length.trim().parse().map_err(io::Error::other)?;
        }
    }
    Ok((download.unwrap_or_default(), upload))
}
