CREATE TABLE customers (
    id   integer PRIMARY KEY,
    name text NOT NULL,
    plan text NOT NULL
);

-- With this setting, the event of an update or a delete has the whole old row, not only its key.
ALTER TABLE customers REPLICA IDENTITY FULL;

INSERT INTO customers VALUES (1, 'Ada', 'free'), (2, 'Grace', 'free'), (3, 'Linus', 'pro');
