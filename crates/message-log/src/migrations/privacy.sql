-- The audit trail. `event` is a postrider.v1.Event, and the other columns repeat what it is searched by.
CREATE TABLE audit (
  at timestamptz NOT NULL,
  id text COLLATE "C" NOT NULL,
  tenant text COLLATE "C" NOT NULL,
  is_admin boolean NOT NULL,
  key_name text NOT NULL,
  method text NOT NULL,
  event bytea NOT NULL,
  PRIMARY KEY (at, id)
);
CREATE INDEX ON audit (tenant, at, id);

-- The last removal of each tenant whose data has been deleted.
CREATE TABLE removal (
  tenant text COLLATE "C" PRIMARY KEY,
  at timestamptz NOT NULL
);

CREATE INDEX ON content USING gin (recipient_keys);
