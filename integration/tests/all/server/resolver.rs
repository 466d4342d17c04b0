//! A name server outside the cluster.

use std::net::UdpSocket;
use std::thread;

use integration::OrFail;

/// Starts a DNS server on the calling thread's host. It knows only that `outside.example` is 192.0.2.7.
pub fn start_resolver() {
    const HEADER: usize = 12;
    const RECORD: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x01\0\x04\xc0\0\x02\x07";
    let socket = UdpSocket::bind("0.0.0.0:53").or_fail("the DNS port");
    thread::spawn(move || {
        let mut query = [0; 1500];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            let name = query[HEADER..].iter().position(|byte| *byte == 0).or_fail("a name");
            let question = &query[HEADER..HEADER + name + 5];
            let is_known = question.eq_ignore_ascii_case(b"\x07outside\x07example\0\0\x01\0\x01");
            let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, u8::from(is_known), 0, 0, 0, 0];
            let response = [&header[..], question, if is_known { RECORD } else { &[] }].concat();
            let _ = socket.send_to(&response, client);
        }
    });
}
