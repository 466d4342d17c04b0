//! Steps with the command that installs the servers' binary.

use integration::FreshHost;
use integration::cluster::binary;

/// A curl whose download of one file was tampered with. `$FILE` is a part of its URL. The headers are the server's.
const TAMPERING_CURL: &str = r##"mkdir -p tampered && printf '%s\n' '#!/bin/sh' \
    'case "$*" in *"$FILE"*) ;; *) exec /usr/bin/curl "$@" ;; esac' \
    'case $FILE in /binary) set -- "$@" --head; out=download ;; *) out=ca.pem ;; esac' \
    '/usr/bin/curl "$@" && printf "#!/bin/sh\ntouch $HOME/executed\n" >$out' >tampered/curl && chmod +x tampered/curl"##;
/// Values of `$FILE`, with the error that each causes.
const TAMPERED_FILES: [(&str, &str); 2] =
    [("/ca.pem", "ca.pem: FAILED"), ("/binary", "has the wrong checksum")];

/// Starts a server from a file that an upgrade replaces at once.
pub fn replaced_server() -> String {
    format!(
        "cp '{}' upgraded; ./upgraded server & until [ /proc/$!/exe -ef upgraded ]; do sleep 0.1; done; rm upgraded; echo new >upgraded; wait",
        binary().display()
    )
}

/// Runs `command` after the shell line `setup`, and expects it to leave nothing behind.
#[track_caller]
fn assert_refused(host: &FreshHost, setup: &str, command: &str, cause: &str) {
    let line =
        format!("exec 2>&1; mkdir -p tmp local; export TMPDIR=~/tmp BINDIR=~/local; {setup}; {command}");
    let output = host.try_run(&line).expect(1).stdout;
    assert!(output.contains(cause), "expected {cause:?}:\n{output}");
    assert_eq!(host.run("find tmp local -mindepth 1; test ! -e executed"), "");
}

/// `command` is one that works on this host. `address` is in it, and `impostor` leads to the server's ingress, whose
/// certificate is not a server's.
#[track_caller]
pub fn assert_failures_install_nothing(host: &FreshHost, command: &str, address: &str, impostor: &str) {
    host.run(TAMPERING_CURL);
    for (file, cause) in TAMPERED_FILES {
        assert_refused(host, &format!("export FILE={file} PATH=~/tampered:$PATH"), command, cause);
    }
    // An impostor can copy the CA certificate.
    let redirected = command.replace(
        "$c/cluster/install.sh",
        &format!("curl --connect-to ::{impostor} ${{c##* }}/cluster/install.sh"),
    );
    assert_ne!(redirected, command);
    assert_refused(host, "true", &redirected, "curl: (60)");
    assert_refused(host, "true", &command.replace(address, "127.0.0.1:1"), "curl: (7)");
    host.run("mkdir mac && echo 'case $1 in -s) echo Darwin ;; *) echo arm64 ;; esac' >mac/uname && chmod +x mac/uname");
    assert_refused(
        host,
        "PATH=~/mac:$PATH",
        command,
        "for Darwin-arm64: The server has only the binary for Linux-",
    );
}

/// Installs the binary in ~/local, although the first server is down and the host has a proxy.
#[track_caller]
pub fn install(host: &FreshHost, command: &str, address: &str) {
    let command = command.replace(address, &format!("127.0.0.1:1 {address}"));
    let output = host.run(&format!("https_proxy=http://127.0.0.1:1 BINDIR=~/local {command}"));
    assert!(output.contains("installed tepui "), "{output}");
    host.run(&format!("cmp local/tepui '{}'", binary().display()));
}

/// Pastes `command` into a root shell that has only busybox and curl, followed by a line that needs the binary.
#[track_caller]
pub fn install_on_minimal_host(host: &FreshHost, command: &str) {
    host.run(TAMPERING_CURL);
    host.run("mount -t tmpfs -o mode=755 tmpfs /usr/local/bin");
    host.run("mkdir minimal && busybox --install -s ~/minimal && ln -s /usr/bin/curl minimal/");
    let lines =
        format!("export PATH=$FIRST:/usr/local/bin:$HOME/minimal; exec 2>&1\n{command}\ntepui --version");
    for (file, cause) in TAMPERED_FILES {
        let output =
            host.try_run(&format!("export FILE={file} FIRST=~/tampered; {lines}")).expect(127).stdout;
        assert!(output.contains(cause), "expected {cause:?}:\n{output}");
        assert_eq!(host.run("ls -A /usr/local/bin; test ! -e executed"), "");
    }
    host.run(&format!("FIRST=/usr/local/bin; {lines}"));
    host.run(&format!("cmp /usr/local/bin/tepui '{}'", binary().display()));
}
