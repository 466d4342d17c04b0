//! Tests with certificates' files as people have them.

use std::fs;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::*;

/// A certificate and its key in PEM.
fn make(names: &[&str], until: i32) -> (String, String) {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let (mut params, key) = (CertificateParams::new(names).unwrap(), KeyPair::generate().unwrap());
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(until, 1, 1));
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

struct Dir(tempfile::TempDir);

impl Dir {
    fn new() -> Dir {
        Dir(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, parts: &[&str]) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, parts.concat()).unwrap();
    }

    fn read(&self) -> (Vec<Certificate>, Vec<String>) {
        dir::read(&dir::files(self.0.path()).unwrap())
    }

    /// Names of the files whose certificates are chosen for these hosts.
    fn chosen<const N: usize>(&self, hosts: [&str; N]) -> [String; N] {
        let (certificates, problems) = self.read();
        assert!(problems.is_empty(), "{problems:?}");
        let table = CertificateTable::new(certificates);
        hosts.map(|host| match table.of_name(host) {
            Some(found) => found.file.strip_prefix(self.0.path()).unwrap().display().to_string(),
            None => "-".to_owned(),
        })
    }
}

#[test]
fn keys_are_found_beside_their_certificates() {
    let dir = Dir::new();
    let (shop, shop_key) = make(&["shop.example", "www.shop.example"], 2090);
    let (blog, blog_key) = make(&["Blog.example"], 2090);
    let (wiki, wiki_key) = make(&["*.wiki.example"], 2090);
    let (authority, _) = make(&[], 2090);
    dir.write("all-in-one.pem", &[&shop, &authority, &shop_key]);
    dir.write("blog.crt", &[&blog]);
    dir.write("blog.key", &[&blog_key]);
    dir.write("authority.crt", &[&authority]);
    dir.write("live/wiki/cert.pem", &[&wiki]);
    dir.write("live/wiki/chain.pem", &[&authority]);
    dir.write("live/wiki/fullchain.pem", &[&wiki, &authority]);
    dir.write("live/wiki/privkey.pem", &[&wiki_key]);
    dir.write("live/README", &["These are your certificates."]);
    dir.write(".hidden.pem", &["nothing"]);
    let hosts = ["shop.example", "www.shop.example", "blog.example", "a.wiki.example"];
    let expected = ["all-in-one.pem", "all-in-one.pem", "blog.crt", "live/wiki/fullchain.pem"];
    assert_eq!(dir.chosen(hosts), expected);
    assert_eq!(dir.chosen(["wiki.example", "a.b.wiki.example", "example"]), ["-", "-", "-"]);
    let (certificates, _) = dir.read();
    let wiki = certificates.iter().find(|found| found.names == ["*.wiki.example"]).unwrap();
    assert_eq!(wiki.key.cert.len(), 2);
    assert!(certificates.iter().all(|found| found.key.keys_match().is_ok()));
}

#[test]
fn a_renewed_certificate_wins() {
    let dir = Dir::new();
    for (file, until) in [("a", 2021), ("b", 2091), ("c", 2090)] {
        let (certificate, key) = make(&["shop.example"], until);
        dir.write(&format!("{file}.pem"), &[&certificate, &key]);
    }
    assert_eq!(dir.chosen(["shop.example"]), ["b.pem"]);
}

#[test]
fn corrupt_certificate_files_are_reported_and_skipped() {
    let dir = Dir::new();
    let (good, good_key) = make(&["good.example"], 2090);
    let (other, other_key) = make(&["other.example"], 2090);
    dir.write("good.pem", &[&good, &good_key]);
    dir.write("x/alone.crt", &[&other]);
    dir.write("x/binary.crt", &["\u{1}\u{2}"]);
    dir.write("x/cut.pem", &[&other[..other.len() / 2]]);
    dir.write("x/encrypted.key", &[&other_key.replace("PRIVATE", "ENCRYPTED PRIVATE")]);
    dir.write("x/garbled.pem", &[&other.replace("MII", "M%%")]);
    let (certificates, mut problems) = dir.read();
    assert_eq!(certificates.len(), 1);
    problems.sort();
    let expected = [
        ("alone.crt", "its key is not in the same directory"),
        ("binary.crt", "not in PEM"),
        ("cut.pem", "damaged"),
        ("encrypted.key", "encrypted"),
        ("garbled.pem", "damaged"),
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for (problem, (file, why)) in problems.iter().zip(expected) {
        assert!(problem.contains(file) && problem.contains(why), "{problem}");
    }
}

#[test]
fn a_missing_directory_is_an_error() {
    let dir = Dir::new();
    let missing = dir.0.path().join("missing");
    let error = CertificateStore::load(vec![("certificates", missing)]).unwrap_err();
    assert!(error.to_string().starts_with("--certificates=/"));
    let store = CertificateStore::load(vec![("certificates", dir.0.path().to_owned())]).unwrap();
    assert!(store.now().of_name("shop.example").is_none());
}

#[test]
fn a_valid_wildcard_wins_over_an_expired_certificate() {
    let dir = Dir::new();
    for (file, name, until) in [
        ("all.pem", "*.shop.example", 2090),
        ("old.pem", "www.shop.example", 2021),
        ("api.pem", "api.shop.example", 2080),
    ] {
        let (certificate, key) = make(&[name], until);
        dir.write(file, &[&certificate, &key]);
    }
    assert_eq!(dir.chosen(["www.shop.example", "api.shop.example"]), ["all.pem", "api.pem"]);
}
