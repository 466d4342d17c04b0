//! The app of these tests. Its page shows its secret, and tells which volume and which run of its task have served it.

use integration::{FreshHost, OrFail, within};

use super::site::{CHANGE_TIMEOUT, Site};
use super::traffic::{Https, Traffic};

const HOST_NAME: &str = "shop.example";
const PASSWORD: &str = "hunter2";
const COMMAND: &str = "random=/proc/sys/kernel/random/uuid; [ -s /mnt/id ] || cat $random >/mnt/id; \
     echo $PASSWORD $(cat /mnt/id $random) >index.html; exec busybox httpd -f -p $PORT";

pub struct Shop<'a> {
    site: &'a Site,
    /// The page of the first run.
    page: String,
}

/// Waits until the ingress of a server has a page that satisfies a condition.
#[track_caller]
fn wait_for_page(site: &Site, server: &FreshHost, is_expected: impl Fn(&str) -> bool) -> String {
    let request = Https::ingress(&site.user, HOST_NAME, server.network.ip);
    within(CHANGE_TIMEOUT, format!("{} serves the shop", server.network.ip), || {
        let response = request.send();
        (response.status == 200 && is_expected(&response.text)).then_some(response.text)
    })
}

impl<'a> Shop<'a> {
    /// Creates the app, and waits until this server serves it.
    #[track_caller]
    pub fn deploy(site: &'a Site, server: &FreshHost) -> Shop<'a> {
        Shop::create(&site.user);
        Shop::find(site, server)
    }

    #[track_caller]
    pub fn create(user: &FreshHost) {
        user.run(&format!("echo {PASSWORD} | tepui secret set /shop/password"));
        user.run(&format!(
            "tepui app create --id=/shop/web --cpus=0.1 --mem=32 --secret_env=PASSWORD=/shop/password \
             --volume=data:/mnt,10MiB --expose={HOST_NAME} --command='{COMMAND}'"
        ));
    }

    /// Waits until this server serves the app.
    #[track_caller]
    pub fn find(site: &'a Site, server: &FreshHost) -> Shop<'a> {
        let page = wait_for_page(site, server, |_| true);
        assert!(page.starts_with(PASSWORD), "{page}");
        Shop { site, page }
    }

    /// Checks that Marathon has exactly one instance, and that this server leads to the first run of its task.
    #[track_caller]
    pub fn assert_undisturbed(&self, server: &FreshHost) {
        self.site.wait_for("tepui app list", |output| {
            output.stdout.split_whitespace().collect::<Vec<_>>().join(" ").contains("/shop/web running 1/1")
        });
        assert_eq!(wait_for_page(self.site, server, |_| true), self.page);
    }

    /// Kills the task, and checks that the next one gets the same secret and volume.
    #[track_caller]
    pub fn assert_restarts_with_its_data(self, server: &FreshHost) {
        let kill =
            self.site.api(server, "/marathon/v2/apps/shop/web/tasks").with("--request", "DELETE").send();
        assert_eq!(kill.status, 200, "{}", kill.text);
        let page = wait_for_page(self.site, server, |page| page != self.page);
        let (secret_and_volume, _) = self.page.rsplit_once(' ').or_fail("the words of the page");
        assert!(page.starts_with(secret_and_volume), "{page} after {}", self.page);
    }

    /// Starts steady requests through a server: for the app's page, and for its definition in Marathon's API.
    #[track_caller]
    pub fn start_traffic(&self, server: &FreshHost) -> [Traffic; 2] {
        self.assert_undisturbed(server);
        [
            Traffic::start(Https::ingress(&self.site.user, HOST_NAME, server.network.ip), &self.page),
            Traffic::start(self.site.api(server, "/marathon/v2/apps"), "/shop/web"),
        ]
    }
}
