//! Tests of symlinks in mounted directories.

use std::os::unix::fs::symlink;

use super::Options;
use super::tests::{Shop, web};
use crate::stack::Stack;

fn shop_with_links(links: &[(&str, &str)]) -> Shop {
    let files = [(".env", "A=private"), ("www-keys/key", "private"), ("www/inner/page", "page")];
    let shop = Shop::with(&files);
    let project = shop.0.path();
    for (link, target) in links {
        symlink(target.replace("PROJECT", project.to_str().unwrap()), project.join(link)).unwrap();
    }
    shop
}

fn mounted_files(stack: &Stack) -> Vec<String> {
    assert!(stack.secrets.iter().all(|secret| !secret.content.ends_with(b"private")));
    stack.objects[0].definition.secret_files().into_keys().collect()
}

#[test]
fn links_inside_a_mount_are_followed() {
    let shop = shop_with_links(&[
        ("current", "www"),
        ("www/a", "inner/page"),
        ("www/b", "a"),
        ("www/c", "inner"),
        ("www/d", "/srv/inner/page"),
        ("www/e", "PROJECT/www/inner/page"),
        ("www/.#a", "anna@laptop.123"),
    ]);
    let stack = shop.translate(&web("volumes: ['./current:/srv:ro']"), &Options::default()).unwrap();
    assert_eq!(
        mounted_files(&stack),
        ["/srv/a", "/srv/b", "/srv/c/page", "/srv/d", "/srv/e", "/srv/inner/page"]
    );
    assert!(stack.secrets.iter().all(|secret| secret.content == b"page"));
    assert!(stack.warnings.is_empty(), "{:?}", stack.warnings);
}

#[test]
fn other_links_are_left_out_with_a_warning() {
    let targets =
        ["../../.env", "PROJECT/.env", "../..", "../../www-keys", "/srv/../.env", "missing", "link"];
    for target in targets {
        let shop = shop_with_links(&[("www/inner/link", target), ("www/second", "inner/link")]);
        for keys in
            ["volumes: ['./www:/srv:ro']", "volumes: ['./www:/srv']", "configs: [{source: c, target: /srv}]"]
        {
            let yaml = web(keys) + "configs: {c: {file: ./www}}";
            let stack = shop.translate(&yaml, &Options::default()).unwrap();
            assert_eq!(mounted_files(&stack), ["/srv/inner/page"], "{target}, {keys}");
            let [warning] = &stack.warnings[..] else { panic!("{target}, {keys}: {:?}", stack.warnings) };
            assert!(warning.message.contains("'./www' are left out: 'inner/link', 'second';"), "{warning:?}");
        }
    }
}

#[test]
fn link_does_not_reveal_what_another_mount_hides() {
    let shop = shop_with_links(&[("www/link", "inner/page")]);
    let yaml = web("volumes: ['./www:/srv:ro'], tmpfs: [/srv/inner]");
    let stack = shop.translate(&yaml, &Options::default()).unwrap();
    assert_eq!((mounted_files(&stack).len(), stack.warnings.len()), (0, 1));
}

#[test]
fn link_can_be_replaced_by_a_mount_of_its_target() {
    let shop = shop_with_links(&[("www/link", "../www-keys/key")]);
    let yaml = web("volumes: ['./www:/srv:ro', './www-keys/key:/srv/link:ro']");
    let stack = shop.translate(&yaml, &Options::default()).unwrap();
    assert!(stack.objects[0].definition.secret_files().contains_key("/srv/link"));
    assert!(stack.warnings.is_empty(), "{:?}", stack.warnings);
}

#[test]
fn env_file_of_a_large_directory_is_not_read_through_a_link() {
    let shop =
        shop_with_links(&[("www/.env", "../.env"), ("www/.env.test", "inner/page"), ("www/key", "../.env")]);
    std::fs::write(shop.0.path().join("www/video"), vec![0; 300 << 10]).unwrap();
    let mut options = Options::default();
    options.build.has_cluster_registry = true;
    let stack = shop.translate(&web("volumes: ['./www:/srv:ro']"), &options).unwrap();
    assert_eq!(mounted_files(&stack), ["/srv/.env.test"]);
    // The other link stays a link in the image.
    let [warning] = &stack.warnings[..] else { panic!("{:?}", stack.warnings) };
    assert!(warning.message.contains("left out: '.env';"), "{warning:?}");
}
