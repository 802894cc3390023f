"""The shop's pages: the products, and the state of an order."""

import psycopg2
from database import transaction
from flask import Flask, abort, redirect, render_template, request
from flask.typing import ResponseReturnValue

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 4096


@app.get("/")
def list_products() -> ResponseReturnValue:
    with transaction() as cursor:
        cursor.execute("SELECT id, name FROM products ORDER BY id")
        return render_template("products.html", products=cursor.fetchall())


@app.post("/orders")
def create_order() -> ResponseReturnValue:
    product_id = request.form.get("product", type=int)
    with transaction() as cursor:
        cursor.execute("INSERT INTO orders (product) SELECT id FROM products WHERE id = %s RETURNING id", [product_id])
        order = cursor.fetchone()
    if order is None:
        abort(400, "There is no such product.")
    return redirect(f"/orders/{order[0]}", 303)


@app.get("/orders/<int:order_id>")
def show_order(order_id: int) -> ResponseReturnValue:
    with transaction() as cursor:
        cursor.execute("SELECT state FROM orders WHERE id = %s", [order_id])
        order = cursor.fetchone()
    if order is None:
        abort(404)
    return f"Order {order_id} is {order[0]}.\n", {"Content-Type": "text/plain"}


@app.get("/health")
def check_health() -> ResponseReturnValue:
    """Does not test the database. Otherwise its outage would restart every task of this service."""
    return "ok\n"


@app.errorhandler(psycopg2.OperationalError)
def report_database_outage(error: Exception) -> ResponseReturnValue:
    app.logger.error("the database is unavailable: %s", error)
    return "The shop is unavailable. Try again in a minute.\n", 503
