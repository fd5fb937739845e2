-- The bytes that each row takes, with its entries in indexes. They are estimates, and leave out compression.
ALTER TABLE mail ADD bytes integer GENERATED ALWAYS AS (
  500 + 5 * octet_length(tenant) + 2 * octet_length(campaign) + 9 * octet_length(
    recipient || from_domain || list || tags::text || from_address || subject || header_message_id || api_key
    || state_event || bounce_class || provider || source
  ) / 8
) STORED;
ALTER TABLE event ADD bytes integer GENERATED ALWAYS AS (
  120 + 3 * octet_length(tenant || id) + 9 * octet_length(payload) / 8
) STORED;
ALTER TABLE content ADD bytes integer GENERATED ALWAYS AS (
  300 + 4 * octet_length(tenant) + 48 * cardinality(recipient_keys) + 17 * octet_length(raw) / 16
) STORED;
ALTER TABLE series ADD bytes integer GENERATED ALWAYS AS (
  120 + 3 * octet_length(tenant) + 9 * octet_length(from_domain || campaign || tags::text) / 8
) STORED;
ALTER TABLE counts ADD bytes integer GENERATED ALWAYS AS (
  160 + 3 * octet_length(tenant || provider || source || measure || detail)
) STORED;
ALTER TABLE audit ADD bytes integer GENERATED ALWAYS AS (
  180 + 4 * octet_length(tenant || id) + 9 * (octet_length(key_name || method) + octet_length(event)) / 8
) STORED;

-- A tenant must not displace what an administrator did to it.
ALTER TABLE audit ADD owner text COLLATE "C" GENERATED ALWAYS AS (CASE WHEN is_admin THEN '(admin)' ELSE tenant END) STORED;

-- These find an owner's oldest rows.
CREATE INDEX ON audit (owner, at);
CREATE INDEX ON content (tenant, accepted_at);
CREATE INDEX ON mail (tenant, accepted_at) WHERE recipient = '' AND state NOT IN ('queued', 'deferred');

-- The bytes of each tenant in each store: 'content', 'details', 'counts' or 'audit'.
CREATE TABLE tenant_bytes (
  tenant text COLLATE "C" NOT NULL,
  store text COLLATE "C" NOT NULL,
  bytes bigint NOT NULL,
  written_at timestamptz,
  -- Earlier rows were removed to stay within the limit.
  removed_until timestamptz,
  PRIMARY KEY (tenant, store)
) WITH (fillfactor = 50);

-- The bytes of the rows of each table or partition.
CREATE TABLE table_bytes (
  name text COLLATE "C" PRIMARY KEY,
  live bigint NOT NULL,
  -- Since the writer last checked the size.
  added bigint NOT NULL,
  -- Since the writer last vacuumed the table.
  deleted bigint NOT NULL
);

ALTER TABLE progress
  -- The last check of the size, and the bytes that the tables took on the disk then.
  ADD checked_at timestamptz NOT NULL DEFAULT '1970-01-01',
  ADD bytes bigint NOT NULL DEFAULT 0,
  -- The file of `content` when its bytes were last counted.
  ADD content_file oid;

-- Keeps both sums exact, whoever changes rows. Arguments: the store, the sign, and expressions for the table and the owner.
CREATE FUNCTION count_bytes() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  EXECUTE format(
    'INSERT INTO table_bytes AS sums
     SELECT %s, $1 * sum(bytes), greatest($1 * sum(bytes), 0), greatest(-$1 * sum(bytes), 0) FROM changed GROUP BY %s
     ON CONFLICT (name) DO UPDATE
     SET live = sums.live + excluded.live, added = sums.added + excluded.added, deleted = sums.deleted + excluded.deleted',
    TG_ARGV[2], CASE WHEN TG_ARGV[0] = 'details' THEN 'day' ELSE '1' END
  ) USING TG_ARGV[1]::integer;
  EXECUTE format(
    'INSERT INTO tenant_bytes AS sums SELECT %s, $2, $1 * sum(bytes), $3 FROM changed GROUP BY 1
     ON CONFLICT (tenant, store) DO UPDATE
     SET bytes = sums.bytes + excluded.bytes, written_at = greatest(sums.written_at, excluded.written_at)',
    TG_ARGV[3]
  ) USING TG_ARGV[1]::integer, TG_ARGV[0], CASE WHEN TG_OP = 'INSERT' THEN clock_timestamp() END;
  RETURN NULL;
END $$;

-- Only the rows of `mail` and `event` change their size.
DO $$ DECLARE statement text; BEGIN
  FOR statement IN
    SELECT format(
      'CREATE TRIGGER %I AFTER %s ON %I REFERENCING %s TABLE AS changed EXECUTE FUNCTION count_bytes(%L, %L, %L, %L)',
      lower(change || '_' || side), change, name, side, store, sign,
      format(CASE WHEN store = 'details' THEN '%L || to_char(day, ''_YYYYMMDD'')' ELSE '%L::text' END, name), owner
    )
    FROM (VALUES ('mail', 'details', 'tenant'), ('event', 'details', 'tenant'), ('content', 'content', 'tenant'),
                 ('series', 'counts', 'tenant'), ('counts', 'counts', 'tenant'), ('audit', 'audit', 'owner')
         ) AS tables (name, store, owner),
         (VALUES ('INSERT', 'NEW', 1), ('DELETE', 'OLD', -1), ('UPDATE', 'NEW', 1), ('UPDATE', 'OLD', -1)
         ) AS changes (change, side, sign)
    WHERE change <> 'UPDATE' OR store = 'details'
  LOOP
    EXECUTE statement;
  END LOOP;
END $$;
