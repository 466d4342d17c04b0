# nginx, arranged like the official image: it logs through links, and stops gracefully on SIGQUIT.
# shellcheck shell=bash
add_packages nginx
add_user nginx 101 /var/lib/nginx
mkdir -p etc/nginx/conf.d var/log/nginx
ln -s /dev/stdout var/log/nginx/access.log
ln -s /dev/stderr var/log/nginx/error.log
install -d -o 101 -g 101 usr/share/nginx/html
cat >etc/nginx/nginx.conf <<'END'
user nginx;
error_log /var/log/nginx/error.log notice;
events {}
http {
    access_log /var/log/nginx/access.log;
    include /etc/nginx/conf.d/*.conf;
}
END
configure <<<'{Cmd: ["nginx", "-g", "daemon off;"], StopSignal: "SIGQUIT", ExposedPorts: {"80/tcp": {}}}'
