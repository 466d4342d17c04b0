//! What users with the role `view` can download.

use security::access::{AccessRecord, Grant, Role, Who};

use super::*;

const MOUNT: &str = "/v2/shop/web_files953833391";

/// The status of a user's request. At `/shop`, `vera` is a viewer and `ed` an editor.
async fn status(server: &Server, user: &str, method: Method, path: &str) -> StatusCode {
    let grant =
        |name: &str, role| Grant { who: Who::Name(name.to_owned()), role, path: access::Path::of("shop") };
    let grants = AccessRecord {
        rows: vec![grant("ed", Role::Edit), grant("vera", Role::View)],
        ..AccessRecord::default()
    };
    let grants = grants.into();
    *lock(&server.cluster.policy) = Some(AccessPolicy { acls: None, grants });

    let caller = Caller { principal: Some(user.to_owned()), ..Caller::default() };
    let settings = HttpSettings::from_flags(&HttpFlags::default(), 0, "test").unwrap();
    let http = HttpServer::start(settings, server.registry.routes().layer(Extension(caller))).unwrap();
    let address = HostPort { port: http.address().port(), ..server.address() };
    let request = HttpRequest { method, ..HttpRequest::get(path.to_owned()) };
    Box::pin(HttpClient::new().send_request(&address, &request)).await.unwrap().status
}

#[tokio::test]
async fn viewers_get_built_images_but_no_mounted_files() {
    let server = Server::start();
    server.push("1", "code").await;
    server.upload("token").await;
    let pushed = server.send(Method::PUT, &format!("{MOUNT}/manifests/1"), &manifest("token")).await;
    assert_eq!(pushed.status, StatusCode::CREATED);

    let files = digest("token");
    for path in [format!("{MOUNT}/manifests/1"), format!("{MOUNT}/blobs/{files}")] {
        assert_eq!(status(&server, "ed", Method::GET, &path).await, StatusCode::OK);
        assert_eq!(status(&server, "vera", Method::GET, &path).await, StatusCode::FORBIDDEN);
    }
    for path in ["/v2/shop/web/manifests/1".to_owned(), format!("/v2/shop/web/blobs/{}", digest("code"))] {
        assert_eq!(status(&server, "vera", Method::GET, &path).await, StatusCode::OK);
    }

    // The repositories of a directory share their blobs on disk.
    let by_digest = format!("/v2/shop/web/blobs/{files}");
    assert_eq!(status(&server, "vera", Method::GET, &by_digest).await, StatusCode::NOT_FOUND);
    let mount = format!("/v2/shop/web/blobs/uploads/?mount={files}&from=shop/web_files953833391");
    assert_eq!(status(&server, "vera", Method::POST, &mount).await, StatusCode::FORBIDDEN);
}
