FROM busybox
COPY index.html /www/
CMD ["httpd", "-f", "-h", "/www"]
