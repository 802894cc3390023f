CREATE TABLE products (
    id serial PRIMARY KEY,
    name text NOT NULL
);
CREATE TABLE orders (
    id bigserial PRIMARY KEY,
    product integer NOT NULL REFERENCES products,
    state text NOT NULL DEFAULT 'new',
    created timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON orders (id) WHERE state = 'new';
INSERT INTO products (name) VALUES ('Tea'), ('Coffee');
