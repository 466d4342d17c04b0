//! Takes a request that has passed the rules of its route to an instance, and lets it wait if there is none.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::Response;
use model::networks::clients::StandIn;
use security::cookies;
use serving::body::Body;
use serving::server::ConnectionHandle;
use tokio::time::timeout;

use super::handler::{Handler, Target, edit_headers, unavailable, with_cause};
use super::instances::Instance;
use super::outcomes::Recording;
use super::routes::Route;
use super::sticky;
use crate::proxy::{ClientInfo, FailureCause, Standing, Unsent, Upstream, UsedUpstream};

/// The client of a request.
pub(super) struct Visit<'a> {
    pub(super) connection: &'a ConnectionHandle,
    pub(super) client: &'a ClientInfo,
    pub(super) target: Target,
    /// Whether a stand-in for reads may answer.
    pub(super) is_read: bool,
    /// The instances that its cookies name, if the route is sticky.
    pub(super) sticky_cookies: Vec<String>,
    /// Set for a public client of a default route. The apps of other routes see the gateway's address.
    pub(super) public_address: Option<IpAddr>,
}

fn upstream(route: &Route, instance: &Instance, visit: &Visit<'_>) -> Upstream {
    Upstream {
        address: instance.address,
        tls: route.options.is_app_encrypted.then(|| instance.address.ip().to_string()),
        load: Some(instance.load.clone()),
        options: route.options.upstream,
        origin: visit.public_address.map(|client| instance.origin(client, StandIn::REQUESTS)),
    }
}

impl Handler {
    /// Picks instances, preferring pinned and sticky ones, and proxies the request. The error is the request, if it has
    /// reached none. `used_instance` gets the instance that has answered, or else the first that was tried.
    pub(super) async fn send(
        &self,
        route: &Route,
        request: Unsent,
        visit: &Visit<'_>,
        used_instance: &mut Option<SocketAddr>,
    ) -> Result<Response<Body>, Unsent> {
        let pinned = self.proxy.pinned(visit.connection, visit.client);
        let pinned = pinned.into_iter().filter_map(|address| route.instances.cookie_at(address));
        let instances = route
            .instances
            .choose_open(pinned.chain(visit.sticky_cookies.iter().map(String::as_str)), visit.is_read);
        let upstreams: Vec<Upstream> =
            instances.iter().map(|instance| upstream(route, instance, visit)).collect();

        *used_instance = upstreams.first().map(|upstream| upstream.address);
        let standing = |index: usize| self.standing(route, instances[index], visit);
        let mut response =
            self.proxy.try_forward(request, &upstreams, &standing, visit.connection, visit.client).await?;
        // Without the extension, the first upstream has answered.
        let used = response.extensions().get::<UsedUpstream>().map_or(0, |used| used.0);
        *used_instance = upstreams.get(used).map(|upstream| upstream.address);

        edit_headers(response.headers_mut(), &route.options.response_headers);
        cookies::protect_sessions(response.headers_mut());
        // The outage goes on for the requests that a stand-in doesn't take.
        let is_stand_in = instances.get(used).is_some_and(|instance| instance.is_read_only);
        if !is_stand_in && response.extensions().get::<FailureCause>().is_none() {
            route.outage.end();
            if route.options.is_sticky
                && let Some(instance) = instances.get(used)
                && !visit.sticky_cookies.contains(&instance.cookie)
            {
                sticky::remember(&route.app, &instance.cookie, response.headers_mut());
            }
        }
        Ok(response)
    }

    /// What has become of an instance since a request of `route` was sent to it.
    fn standing(&self, route: &Route, instance: &Instance, visit: &Visit<'_>) -> Standing {
        if !self.routes.borrow().present_tasks.contains(&instance.task) {
            return Standing::Lost;
        }

        let has_other = self.find_successor(route, visit).is_some_and(|current| {
            let others = current.instances.choose_open(std::iter::empty(), visit.is_read);
            others.iter().any(|other| other.task != instance.task && !other.load.is_host_lost())
        });
        if has_other { Standing::Replaceable } else { Standing::Needed }
    }

    /// Sends a request that has reached no instance of `route` as soon as there is one, or else answers with an error.
    pub(super) async fn wait_and_send(
        &self,
        mut route: Arc<Route>,
        mut request: Unsent,
        visit: &Visit<'_>,
        recording: &mut Recording,
    ) -> Response<Body> {
        // The attempt may have taken seconds. An instance that has appeared meanwhile needs no waiting.
        if let Some(current) = self.find_successor(&route, visit)
            && !Arc::ptr_eq(&current, &route)
            && !visit.connection.has_client_closed().await
        {
            route = recording.route.insert(current).clone();
            match self.send(&route, request, visit, &mut recording.instance).await {
                Ok(response) => return response,
                Err(unsent) => request = unsent,
            }
        }

        let began = route.outage.begin(Instant::now());
        let outages = route.app_outages.clone();
        while let Some(patience) = self.waiting_room.patience(outages.counted_from(began), Instant::now()) {
            let Some(place) = self.waiting_room.enter(&outages, request.body_length()) else { break };
            recording.begin_wait();
            // After the timeout, a last attempt finds the cause.
            let _ = timeout(patience, self.wait_for_instance(&route, visit, recording)).await;
            // A client that has left may send its request again, and then both would run.
            let has_left = visit.connection.has_client_closed().await;
            recording.end_wait();
            drop(place);

            let Some(current) = self.find_successor(&route, visit) else { break };
            if has_left {
                break;
            }
            route = recording.route.insert(current).clone();
            match self.send(&route, request, visit, &mut recording.instance).await {
                Ok(response) => return response,
                Err(unsent) => request = unsent,
            }
        }
        self.refuse(&route, request, recording)
    }

    /// Returns when the request's route has an instance that accepts connections, or when it has no successor.
    async fn wait_for_instance(&self, former: &Route, visit: &Visit<'_>, recording: &mut Recording) {
        let since = Instant::now();
        let mut tables = self.routes.clone();
        loop {
            tables.mark_unchanged();
            let Some(route) = self.find_successor(former, visit) else { return };
            recording.route = Some(route.clone());

            let mut probes = FuturesUnordered::new();
            for instance in route.instances.choose_open(std::iter::empty(), visit.is_read) {
                probes.push(instance.probe.wait_until_open(
                    &self.proxy,
                    upstream(&route, instance, visit),
                    since,
                ));
            }
            tokio::select! {
                Some(()) = probes.next() => return,
                Ok(()) = tables.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// The response to a request that has reached no instance.
    fn refuse(&self, route: &Route, request: Unsent, recording: &Recording) -> Response<Body> {
        if recording.instance.is_some() {
            let mut response = self.proxy.give_up(request);
            edit_headers(response.headers_mut(), &route.options.response_headers);
            cookies::protect_sessions(response.headers_mut());
            return response;
        }

        self.counters.unavailable.fetch_add(1, Ordering::Relaxed);
        with_cause(
            unavailable("No healthy instance is available; try again in a few seconds"),
            route.absence(),
        )
    }
}
