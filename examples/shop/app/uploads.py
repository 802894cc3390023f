"""Stores and serves the pictures of the products."""

import hmac
import os
import uuid
from pathlib import Path

from flask import Flask, abort, request, send_from_directory
from flask.typing import ResponseReturnValue

DIRECTORY = Path("/uploads")
MAX_BYTES = 10_000_000
PASSWORD = Path("/run/secrets/admin_password").read_bytes().rstrip(b"\n")

app = Flask(__name__)


@app.put("/uploads/<int:product_id>.png")
def store_picture(product_id: int) -> ResponseReturnValue:
    login = request.authorization
    if not login or not login.password or not hmac.compare_digest(login.password.encode(), PASSWORD):
        abort(401)
    if request.content_length is None:
        abort(411)
    if request.content_length > MAX_BYTES:
        abort(413)
    picture = request.get_data()
    if len(picture) != request.content_length:
        abort(400, "The upload was interrupted.")
    # The rename keeps a partial file from visitors, from backups, and from a second task during an update.
    temporary = DIRECTORY / f".{uuid.uuid4()}"
    with temporary.open("wb") as file:
        file.write(picture)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(DIRECTORY / f"{product_id}.png")
    return "", 204


@app.get("/uploads/<int:product_id>.png")
def send_picture(product_id: int) -> ResponseReturnValue:
    return send_from_directory(DIRECTORY, f"{product_id}.png")


@app.get("/uploads/", strict_slashes=False)
def list_pictures() -> ResponseReturnValue:
    return {"pictures": sorted(path.name for path in DIRECTORY.glob("*.png"))}


@app.get("/health")
def check_health() -> ResponseReturnValue:
    return "ok\n"
