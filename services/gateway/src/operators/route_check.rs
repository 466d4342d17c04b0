//! `POST /ingress/check`; see [`routing::route_check`].

use http::{Response, StatusCode};
use routing::route_check::{RouteCheck, RouteState};
use security::access::{Action, Object, Path};
use serde_json::json;
use serving::ErrorResponse;
use serving::body::{Body, BodyReader};
use serving::responses::{bad_request, need_post, with_type};
use wire::media::JSON;

use super::{Exchange, Operators, unavailable};

const MAX_BODY: usize = 1 << 20;

impl Operators {
    pub(super) async fn check_routes(&self, exchange: Exchange<'_>) -> Result<Response<Body>, ErrorResponse> {
        need_post(exchange.request.method())?;
        let body = BodyReader::new(MAX_BODY).read(exchange.request).await?;
        let request: RouteCheck = serde_json::from_slice(&body).map_err(bad_request)?;
        let policy = self.or_open(self.grants.current_access_policy())?;
        let subject = exchange.user.subject;
        let require_view = |app: &str| -> Result<(), ErrorResponse> {
            let path = Path::parse(app).map_err(bad_request)?;
            Ok(policy.require(&subject, Action::ViewApp, &Object::at(path))?)
        };
        require_view(&request.app)?;
        let Some(checker) = &self.route_checker else {
            return Err(ErrorResponse::new(StatusCode::NOT_FOUND, "This gateway has no ingress"));
        };
        let routes = checker.check(&request).await;
        let mut routes = routes.ok_or_else(|| unavailable("The ingress has not reached a master yet"))?;
        for route in &mut routes {
            if let RouteState::Taken { app } = &mut route.state {
                app.take_if(|app| require_view(app).is_err());
            }
        }
        Ok(with_type(StatusCode::OK, JSON, json!(routes).to_string().into()))
    }
}
