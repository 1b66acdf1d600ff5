WITH new AS (
    INSERT INTO orders (record_id, product, quantity)
    SELECT * FROM unnest($1::text[], $2::text[], $3::integer[])
    ON CONFLICT (record_id) DO NOTHING
    RETURNING product, quantity
)
INSERT INTO totals (product, sold)
SELECT product, sum(quantity) FROM new GROUP BY product
ORDER BY product -- Shards that lock rows in the same order cannot deadlock.
ON CONFLICT (product) DO UPDATE SET sold = totals.sold + excluded.sold
