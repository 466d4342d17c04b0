FROM busybox
COPY index.html /www/
HEALTHCHECK --interval=1s CMD ["wget", "-qO-", "http://127.0.0.1/"]
CMD ["httpd", "-f", "-h", "/www"]
