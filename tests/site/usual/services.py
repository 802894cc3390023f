"""Services of Compose files. `$VERSION` is 1 at the first deployment, and 2 at the update."""

from pathlib import Path

IMAGE = "usual"
START_S = 3
"""How long the application servers need to listen."""
NODE = """
const server = require("http").createServer((request, response) => {
  request.resume().on("end", () => response.end(`version ${process.env.VERSION}`));
}).listen(8000);
if (process.env.GRACEFUL) process.on("SIGTERM", () => server.close(() => process.exit()));
"""
PHP = """<?php
if (getenv("PASSWORD") != "right") throw new Exception("the database refuses the password");
echo "version " . getenv("VERSION");
"""
PHP_FPM = """
[global]
error_log = /proc/self/fd/2
[www]
user = site
listen = 9000
pm = static
pm.max_children = 2
clear_env = no
catch_workers_output = yes
php_admin_flag[display_errors] = off
php_admin_flag[log_errors] = on
"""
FILES = {
    "djangoapp.py": Path(__file__).with_name("djangoapp.py").read_text(),
    "server.js": NODE,
    "index.php": PHP,
    "php-fpm.conf": PHP_FPM,
}

ROUTE = {"labels": {"shoal.http.host": "$HOST", "shoal.http.tls": "off"}}
PORT_80 = {"ports": ["$PORT:80"]}
PORT_8000 = {"ports": ["$PORT:8000"]}
DECLARED_PORT = {"ports": [{"published": "$PORT", "target": 8000, "app_protocol": "http"}]}
CHECK = {"healthcheck": {"test": "wget -qO- 127.0.0.1:8000", "interval": "2s", "start_period": "2m"}}
PORT_CHECK = {"healthcheck": {"test": "nc 127.0.0.1 8000 -e true", "interval": "30s"}}
"""It passes whatever the pages give."""
TWO = {"deploy": {"replicas": 2}}
START_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}
SHARED_FILES = {"volumes": ["www:/www"]}

PROXY = "location / { proxy_pass http://app:8000; proxy_set_header Host $$host; }"
FASTCGI = (
    "location / { include /etc/nginx/fastcgi_params; fastcgi_param SCRIPT_FILENAME /www/index.php; "
    "fastcgi_pass app:9000; }"
)
KEEP_ALIVE = 'location / { proxy_pass http://pool; proxy_http_version 1.1; proxy_set_header Connection ""; }'
POOL = "upstream pool { server app:8000; keepalive 4; }"
SINGLE_PAGE = "location / { try_files $$uri /index.html; }"
ASSETS = "location /assets/ { }"
BUILD = "mkdir -p /www/assets; echo version $VERSION >/www/index.html; echo >/www/assets/$VERSION.js"
COLLECT = "mkdir /tmp/assets; echo >/tmp/assets/$VERSION.js; python3 djangoapp.py collectstatic --noinput"


def merge(*parts):
    merged = {}
    for part in parts:
        for key, value in part.items():
            merged[key] = merge(merged.get(key, {}), value) if isinstance(value, dict) else value
    return merged


def env(**values):
    return {"environment": {name: str(value) for name, value in values.items()}}


def label(name, value):
    return {"labels": {f"shoal.{name}": value}}


def program(script, port, *parts):
    service = merge({"image": f"site/{IMAGE}", "restart": "always", "command": ["sh", "-c", script]}, *parts)
    if "shoal.http.host" in service.get("labels", {}):
        return merge(service, label("http.port", str(port)))
    return service


def django(*parts, before=f"sleep {START_S}"):
    script = f"{before}; exec gunicorn --preload --threads 4 --bind $${{BIND:-0.0.0.0}}:8000 djangoapp"
    return program(script, 8000, env(VERSION="$VERSION"), {"configs": ["djangoapp.py"]}, *parts)


def node(*parts):
    return program(
        f"sleep {START_S}; exec node server.js", 8000, env(VERSION="$VERSION"), {"configs": ["server.js"]}, *parts
    )


def php(*parts):
    """As the image of WordPress does, its first start copies the site into the volume that it shares with nginx."""
    script = "[ -e /www/index.php ] || cp index.php /www; exec php-fpm8.2 --nodaemonize --fpm-config /php-fpm.conf"
    settings = {"configs": ["index.php", "php-fpm.conf"], "stop_signal": "SIGQUIT"}
    return program(script, 9000, env(VERSION="$VERSION", PASSWORD="right"), SHARED_FILES, settings, *parts)


def worker(script="exec sleep 1000", *parts):
    return program(script, 0, env(VERSION="$VERSION"), {"init": True}, *parts)


def database(*parts, before="true"):
    settings = {"init": True, "volumes": ["data:/data"]}
    return program(f"{before}; exec nc -ll -p 5432 -e true", 5432, env(VERSION="$VERSION"), settings, *parts)


def nginx(locations, *parts, upstream="", before="true"):
    config = (
        "user site; daemon off; pid /tmp/pid; error_log stderr; events {} http { access_log off; "
        f"include /etc/nginx/mime.types; {upstream} server {{ listen 80; root /www; {locations} }} }}"
    )
    script = f"{before}; echo '{config}' >/tmp/nginx.conf; exec nginx -c /tmp/nginx.conf"
    return program(script, 80, {"stop_signal": "SIGQUIT"}, *parts)


def behind_nginx(app, *parts, locations=PROXY, **options):
    return {"web": nginx(locations, {"depends_on": ["app"]}, *parts, **options), "app": app}
