//! Tests the whole service with a simulated master.

use std::path::Path;

use coordination::HostPort;
use marathon::{Config, Flags};
use scheduling::SchedulerProcess;
use sdk::http::{HttpClient, HttpRequest};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use wire::media::{self, ContentType};
use wire::v1::FrameworkId;
use wire::v1::scheduler::{Call, Event, call, event};

const FORMAT: ContentType = ContentType::Protobuf;

/// The next call that arrives, and the connection for its response. Requests for pages get 404.
async fn next_call(listener: &TcpListener) -> (TcpStream, Call) {
    loop {
        match next_request(listener).await {
            (stream, Some(call)) => return (stream, call),
            (stream, None) => answer(stream, "404 Not Found").await,
        }
    }
}

/// The next request, with its call unless it is a GET.
async fn next_request(listener: &TcpListener) -> (TcpStream, Option<Call>) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut bytes = Vec::new();
    let end = loop {
        assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "the request has an end");
        if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let head = String::from_utf8_lossy(&bytes[..end]).to_lowercase();
    let length: Option<usize> =
        head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    while bytes.len() < end + length.unwrap_or_default() {
        assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "the body is whole");
    }
    (stream, (!head.starts_with("get ")).then(|| media::decode_body(FORMAT, &bytes[end..]).unwrap()))
}

/// Runs a master that has one page and answers nothing else.
fn serve_page(listener: TcpListener, path: &'static str, body: &'static str) {
    tokio::spawn(async move {
        let mut unanswered = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0; 1024];
            let length = stream.read(&mut head).await.unwrap_or_default();
            if !head[..length].starts_with(format!("GET {path} ").as_bytes()) {
                unanswered.push(stream);
                continue;
            }
            let head =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
        }
    });
}

/// Accepts a SUBSCRIBE. The event stream lasts as long as the connection.
async fn subscribe(listener: &TcpListener) -> TcpStream {
    let (mut stream, call) = next_call(listener).await;
    assert_eq!(call.r#type(), call::Type::Subscribe);
    let framework_id = FrameworkId { value: "F".to_owned() };
    let subscribed =
        event::Subscribed { framework_id, heartbeat_interval_seconds: Some(3600.0), master_info: None };
    let kind = Some(event::Type::Subscribed.into());
    let record = media::encode_record(
        FORMAT,
        &Event { r#type: kind, subscribed: Some(subscribed), ..Event::default() },
    );
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {}\r\nMesos-Stream-Id: s\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n",
        FORMAT.content_type(),
        record.len()
    );
    stream.write_all(&[head.as_bytes(), &record[..], b"\r\n"].concat()).await.unwrap();
    stream
}

async fn answer(mut stream: TcpStream, status: &str) {
    let head = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
}

/// Starts a scheduler for the master at this address, with its records in this directory.
async fn start(master: &TcpListener, directory: &Path) -> (SchedulerProcess, HostPort) {
    let mut flags = Flags::default();
    flags.master.set(master.local_addr().unwrap());
    flags.http_port.set("0");
    flags.work_dir.set(directory.to_string_lossy());
    let config = Config::from_flags(&flags, HttpClient::new(), None).unwrap();
    let marathon = marathon::start(config).await.unwrap();
    let api = HostPort { host: "127.0.0.1".to_owned(), port: marathon.address().port() };
    (marathon, api)
}

#[tokio::test(flavor = "multi_thread")]
async fn networks_are_checked_with_the_master() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = std::env::temp_dir().join(format!("marathon-networks-{}", std::process::id()));
    let (marathon, api) = start(&listener, &directory).await;
    let body = r#"{"networks": [{"name": "blue", "subnet": "10.0.0.0/24", "gateway": "10.0.0.1"}]}"#;
    serve_page(listener, "/networks", body);
    let client = HttpClient::new();
    for (name, status) in [("green", 422), ("blue", 201)] {
        let app = json!({"id": "/web", "cmd": "run 1", "networks": [{"name": name}]}).to_string();
        let app = HttpRequest::post("/v2/apps", "application/json", app.into());
        let response = client.send_request(&api, &app).await.unwrap();
        assert_eq!(response.status, status, "{}", response.message());
        let body: Value = serde_json::from_slice(&response.body).unwrap();
        assert!(status == 201 || body["details"][0]["path"] == "/networks", "{body}");
    }
    marathon.stop().await.unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stack_dry_run_plans_everything_and_changes_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = std::env::temp_dir().join(format!("marathon-plan-{}", std::process::id()));
    let (marathon, api) = start(&listener, &directory).await;
    serve_page(listener, "/networks", r#"{"networks": []}"#);
    let client = HttpClient::new();
    let post = async |path: &str, body: Value| {
        let request = HttpRequest::post(path, "application/json", body.to_string().into());
        let response = client.send_request(&api, &request).await.unwrap();
        (response.status.as_u16(), serde_json::from_slice::<Value>(&response.body).unwrap())
    };
    let path = "/v2/apps?dryRun=true&partialUpdate=false&force=true";
    let old = json!({"id": "/old", "cmd": "run 1"});
    assert_eq!(post("/v2/apps", old.clone()).await.0, 201);
    let new = json!({"id": "/new", "cmd": "run 1", "networks": [{"name": "blue"}], "memory": 1});
    let pod = json!({"id": "/pod", "containers": [{"name": "a", "resources": {}, "image": {"id": "a"}}]});
    let stack =
        json!({"apps": [old, new], "pods": [pod], "networks": [{"name": "blue", "subnet": "10.0.0.0/24"}]});
    for _ in 0..2 {
        let (status, plan) = post(path, stack.clone()).await;
        assert_eq!(status, 200, "{plan}");
        let [old, new, pod] = [&plan["apps"][0], &plan["apps"][1], &plan["pods"][0]];
        assert_eq!([&old["isNew"], &new["isNew"], &pod["isNew"]], [false, true, true]);
        assert_eq!(old["changes"], json!([]));
        assert!(new["warnings"].to_string().contains("unknown field /memory"), "{new}");
    }
    let bad = json!({"apps": [old, {"id": "/a", "cmd": "run", "mem": "x"}, {"id": "/b"}, old], "pods": [{}]});
    let (status, refusal) = post(path, bad).await;
    let paths: Vec<&Value> =
        refusal["details"].as_array().unwrap().iter().map(|detail| &detail["path"]).collect();
    assert_eq!(
        (status, json!(paths)),
        (422, json!(["/apps(1)/mem", "/apps(2)", "/apps(3)/id", "/pods(0)/id"]))
    );
    let cycle = json!({"apps": [
        {"id": "/a", "cmd": "run 1", "dependencies": ["/b"]},
        {"id": "/b", "cmd": "run 1", "dependencies": ["/a"]},
    ]});
    let (_, refusal) = post(path, cycle).await;
    assert!(matches!(refusal["id"].as_str(), Some("/a" | "/b")), "{refusal}");
    assert_eq!(post(path, new).await.0, 400);
    marathon.stop().await.unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_quota_is_known_before_the_first_instance_is_placed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = std::env::temp_dir().join(format!("marathon-quota-{}", std::process::id()));
    let (marathon, api) = start(&listener, &directory).await;
    serve_page(listener, "/roles", r#"{"roles": [{"name": "shop", "quota": {"limit": {"cpus": 0.5}}}]}"#);
    let client = HttpClient::new();
    let app = json!({"id": "/shop/web", "cmd": "run 1", "role": "shop"}).to_string();
    let app = HttpRequest::post("/v2/apps", "application/json", app.into());
    assert_eq!(client.send_request(&api, &app).await.unwrap().status, 201);
    let overview = client.send_request(&api, &HttpRequest::get("/overview/apps?id=/shop/web")).await.unwrap();
    let overview = String::from_utf8_lossy(&overview.body);
    assert!(overview.contains("waits for quota"), "{overview}");
    assert!(overview.contains(r#""waits_for_quota_or_volumes":true"#), "{overview}");
    marathon.stop().await.unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn offers_are_requested_again_if_the_master_refuses() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = std::env::temp_dir().join(format!("marathon-service-{}", std::process::id()));
    let (marathon, api) = start(&listener, &directory).await;
    let _stream = subscribe(&listener).await;

    let client = HttpClient::new();
    // A new session requests offers without an app, so the app is created after it has begun.
    loop {
        let info = client.send_request(&api, &HttpRequest::get("/v2/info")).await.unwrap();
        if serde_json::from_slice::<Value>(&info.body).unwrap()["frameworkId"] == "F" {
            break;
        }
    }
    let app = HttpRequest::post("/v2/apps", "application/json", r#"{"id": "/web", "cmd": "run 1"}"#.into());
    let created = client.send_request(&api, &app).await.unwrap();
    assert_eq!(created.status, 201, "{}", created.message());

    let mut revives = 0;
    while revives < 2 {
        let (stream, call) = tokio::time::timeout(testkit::timeout_secs(60), next_call(&listener))
            .await
            .expect("another call");
        let refused = call.r#type() == call::Type::Revive && revives == 0;
        revives += u32::from(call.r#type() == call::Type::Revive);
        answer(stream, if refused { "503 Service Unavailable" } else { "202 Accepted" }).await;
    }
    marathon.stop().await.unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explanation_of_an_app_names_its_closed_routes() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = std::env::temp_dir().join(format!("marathon-routes-{}", std::process::id()));
    let (marathon, api) = start(&listener, &directory).await;
    serve_page(listener, "/roles", r#"{"roles": []}"#);
    let client = HttpClient::new();
    let labels = json!({"HAPROXY_0_VHOST": "a.b", "HAPROXY_0_BACKEND_HEAD": "http-request deny"});
    let app = json!({"id": "/web", "cmd": "run 1", "instances": 0, "labels": labels}).to_string();
    let app = HttpRequest::post("/v2/apps", "application/json", app.into());
    assert_eq!(client.send_request(&api, &app).await.unwrap().status, 201);
    let overview = client.send_request(&api, &HttpRequest::get("/overview/apps?id=/web")).await.unwrap();
    let overview = String::from_utf8_lossy(&overview.body);
    assert!(overview.contains("closes a route of /web: HAPROXY_0_BACKEND_HEAD"), "{overview}");
    for (group, hosts) in [("*", r#"["a.b"]"#), ("external", "[]")] {
        let request = HttpRequest::get(format!("/overview/addresses?stopped={group}"));
        let stopped = client.send_request(&api, &request).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&stopped.body).trim(), hosts);
    }

    let labels = json!({"HAPROXY_0_VHOST": "a.b", "HAPROXY_0_AUHT": "staff:ann:$6$salt$hash"});
    let app = json!({"id": "/admin", "cmd": "run 1", "labels": labels}).to_string();
    let app = HttpRequest::post("/v2/apps", "application/json", app.into());
    assert_eq!(client.send_request(&api, &app).await.unwrap().status, 422);

    let routed = json!({"tepui.stack": "shop", "HAPROXY_0_VHOST": "a.b"});
    for (id, instances, labels) in [
        ("/shop/web", 1, routed.clone()),
        ("/shop/stopped", 0, routed),
        ("/shop/db", 1, json!({"tepui.stack": "shop"})),
        ("/alone", 1, json!({"HAPROXY_0_VHOST": "a.b"})),
    ] {
        let app = json!({"id": id, "cmd": "run 1", "instances": instances, "labels": labels}).to_string();
        let app = HttpRequest::post("/v2/apps", "application/json", app.into());
        assert_eq!(client.send_request(&api, &app).await.unwrap().status, 201);
    }
    let request = HttpRequest::get("/overview/addresses?wanted=true");
    let wanted = client.send_request(&api, &request).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&wanted.body).trim(), r#"["/shop/web"]"#);

    let request = HttpRequest::get("/overview/addresses?stack=shop");
    let lists = client.send_request(&api, &request).await.unwrap();
    let routed = json!({"addresses": [{"address": "a.b", "url": "http://a.b/", "is_in_other_group": true}]});
    let expected = json!({"/shop/db": {"addresses": []}, "/shop/stopped": routed, "/shop/web": routed});
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&lists.body).unwrap(), expected);
    marathon.stop().await.unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}
