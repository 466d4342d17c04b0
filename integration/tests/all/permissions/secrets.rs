//! Secrets obey the roles at their directory.

use integration::client::Request;
use integration::needs;

use super::Shop;

#[test]
#[ignore = "needs root"]
fn secret_access_requires_a_role_on_its_directory() {
    needs!();
    let shop = Shop::closed();
    let status = |name: &str, method: &str, path: &str| {
        let path = format!("/secrets{path}");
        shop.send(name, shop.cluster.master(), Request::new(method, &path).body("value")).status
    };
    for (name, method, path, expected) in [
        ("ops", "PUT", "/vault/key", 200),
        ("ops", "PUT", "/license", 200),
        ("ed", "PUT", "/shop/db", 200),
        ("ed", "PUT", "/shop/web/key", 200),
        ("ed", "DELETE", "/shop/web/key", 200),
        ("ed", "DELETE", "/shop/web/key", 404),
        // Its directory is the whole cluster.
        ("ed", "PUT", "/shop", 403),
        ("ed", "PUT", "/vault/key", 403),
        ("ed", "DELETE", "/vault/key", 403),
        ("ed", "DELETE", "/vault/none", 403),
        ("vera", "PUT", "/shop/db", 403),
        ("vera", "DELETE", "/shop/db", 403),
    ] {
        assert_eq!(status(name, method, path), expected, "{name} {method} {path}");
    }
    assert!(!shop.get("ops", "/secrets/shop/db").text().contains("value"));
    let listed = shop.get("vera", "/secrets").expect(200).json()["secrets"].take();
    assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
    assert!(listed[0]["path"] == "/shop/db" && listed[0]["changed_by"] == "ed", "{listed}");
    for (name, directory, expected) in [("ed", "/shop", 200), ("ed", "/vault", 403), ("vera", "/shop", 403)] {
        let body = serde_json::json!({"directory": directory, "hashes": ["0".repeat(64)]}).to_string();
        shop.send(name, shop.cluster.master(), Request::new("POST", "/secrets").body(body)).expect(expected);
    }
    shop.get("nora", "/secrets").expect(403);
}
