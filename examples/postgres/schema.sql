CREATE TABLE orders (
    record_id text PRIMARY KEY,
    product text NOT NULL,
    quantity integer NOT NULL CHECK (quantity > 0)
);

CREATE TABLE totals (
    product text PRIMARY KEY,
    sold bigint NOT NULL
);
