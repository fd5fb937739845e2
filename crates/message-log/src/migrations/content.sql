-- The messages of tenants that keep content: one row for all recipients.
CREATE TABLE content (
  message_id uuid NOT NULL,
  accepted_at timestamptz NOT NULL,
  -- The start of its retention: when it was due.
  kept_from timestamptz NOT NULL,
  -- Of the whole message. `raw` may be only its beginning.
  size_bytes bigint NOT NULL,
  tenant text COLLATE "C" NOT NULL,
  -- Erasing one of these recipients removes the row.
  recipient_keys bigint[] NOT NULL,
  raw bytea NOT NULL,
  PRIMARY KEY (tenant, message_id)
);
CREATE INDEX ON content (kept_from);

-- LZ4 needs a fraction of the default method's CPU, but not every build of PostgreSQL has it.
DO $$ BEGIN
  ALTER TABLE content ALTER raw SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
END $$;
