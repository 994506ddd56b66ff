CREATE TABLE orders (
  order_id INT,
  item STRING,
  sent TIMESTAMP_LTZ(3) METADATA FROM 'timestamp',
  -- A message may arrive 5 seconds after a newer one.
  WATERMARK FOR sent AS sent - INTERVAL '5' SECOND
) WITH (
  'connector' = 'kafka',
  'properties.bootstrap.servers' = '${BOOTSTRAP_SERVERS}',
  'topic' = '${PREFIX}orders',
  'format' = 'json',
  'scan.startup.mode' = 'earliest-offset'
);

CREATE TABLE payments (
  order_id INT,
  cents INT,
  sent TIMESTAMP_LTZ(3) METADATA FROM 'timestamp',
  WATERMARK FOR sent AS sent - INTERVAL '5' SECOND
) WITH (
  'connector' = 'kafka',
  'properties.bootstrap.servers' = '${BOOTSTRAP_SERVERS}',
  'topic' = '${PREFIX}payments',
  'format' = 'json',
  'scan.startup.mode' = 'earliest-offset'
);

CREATE TABLE paid_orders (order_id INT, item STRING, cents INT) WITH (
  'connector' = 'kafka',
  'properties.bootstrap.servers' = '${BOOTSTRAP_SERVERS}',
  'topic' = '${PREFIX}paid-orders',
  'format' = 'json',
  'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = '${PREFIX}flink',
  -- Flink asks for 1 hour by default, but transaction.max.timeout.ms allows 15 minutes.
  'properties.transaction.timeout.ms' = '900000'
);

INSERT INTO paid_orders
SELECT o.order_id, o.item, p.cents
FROM (SELECT * FROM TUMBLE(TABLE orders, DESCRIPTOR(sent), INTERVAL '1' MINUTE)) o
JOIN (SELECT * FROM TUMBLE(TABLE payments, DESCRIPTOR(sent), INTERVAL '1' MINUTE)) p
ON o.order_id = p.order_id AND o.window_start = p.window_start AND o.window_end = p.window_end;
