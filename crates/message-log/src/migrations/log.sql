DO $$ BEGIN
  IF current_setting('server_encoding') <> 'UTF8' THEN
    RAISE 'the database has the encoding %; create it with ENCODING UTF8', current_setting('server_encoding')
      USING ERRCODE = 'object_not_in_prerequisite_state';
  END IF;
END $$;

-- One recipient's copy of a message, and what has become of it. `day` is the day on which it was due, so that a
-- scheduled message is not dropped before it is sent. A row without a recipient is counted, but never shown.
CREATE TABLE mail (
  job uuid NOT NULL,
  tenant text COLLATE "C" NOT NULL,
  day date NOT NULL,
  series bigint NOT NULL,
  message uuid NOT NULL,
  accepted_at timestamptz NOT NULL,
  send_at timestamptz,
  recipient_key bigint NOT NULL,
  recipient text NOT NULL,
  class text NOT NULL,
  from_domain text NOT NULL,
  campaign text COLLATE "C" NOT NULL,
  list text NOT NULL,
  tags jsonb NOT NULL,
  -- NULL until the first event of the job has come, which also has the four columns that follow.
  size bigint,
  from_address text NOT NULL,
  subject text NOT NULL,
  header_message_id text NOT NULL,
  api_key text NOT NULL,
  state text NOT NULL,
  -- The event that decided the state: its place among the job's events, its time and its id.
  state_rank integer NOT NULL,
  state_at timestamptz NOT NULL,
  state_event text NOT NULL,
  bounce_class text NOT NULL,
  -- The last event with a connection.
  hop_rank integer NOT NULL,
  provider text NOT NULL,
  source text NOT NULL,
  complained boolean NOT NULL,
  unsubscribed boolean NOT NULL,
  opened boolean NOT NULL,
  clicked boolean NOT NULL,
  opens integer NOT NULL,
  clicks integer NOT NULL,
  PRIMARY KEY (job, tenant, day)
) PARTITION BY RANGE (day);
CREATE INDEX ON mail (message);
CREATE INDEX ON mail (recipient_key, accepted_at);
CREATE INDEX ON mail (hashtext(header_message_id)) WHERE header_message_id <> '';
CREATE INDEX ON mail (tenant, accepted_at) WHERE recipient <> '';
CREATE INDEX ON mail (tenant, campaign, accepted_at) WHERE recipient <> '' AND campaign <> '';
-- The few rows that people look for most.
CREATE INDEX ON mail (tenant, accepted_at) WHERE recipient <> '' AND (state <> 'delivered' OR complained OR unsubscribed);

-- Every event but `accepted`. `payload` is a postrider.v1.Event without the fields that `mail` has.
CREATE TABLE event (
  job uuid NOT NULL,
  day date NOT NULL,
  tenant text COLLATE "C" NOT NULL,
  id text COLLATE "C" NOT NULL,
  payload bytea NOT NULL,
  PRIMARY KEY (job, id, tenant, day)
) PARTITION BY RANGE (day);

-- The labels that mail of one day of acceptance is counted under.
CREATE TABLE series (
  tenant text COLLATE "C" NOT NULL,
  day date NOT NULL,
  id bigint NOT NULL,
  from_domain text COLLATE "C" NOT NULL,
  campaign text COLLATE "C" NOT NULL,
  class text COLLATE "C" NOT NULL,
  tags jsonb NOT NULL,
  PRIMARY KEY (tenant, day, id)
);

-- The sum over all rows that `mail` has or had. `hour` is the hour of acceptance, or the start of its day once the day's
-- mail was dropped. The free space lets PostgreSQL update a row without its indexes.
CREATE TABLE counts (
  hour timestamptz NOT NULL,
  series bigint NOT NULL,
  recipients bigint NOT NULL,
  tenant text COLLATE "C" NOT NULL,
  provider text COLLATE "C" NOT NULL,
  source text COLLATE "C" NOT NULL,
  measure text COLLATE "C" NOT NULL,
  detail text COLLATE "C" NOT NULL,
  PRIMARY KEY (tenant, hour, series, provider, source, measure, detail)
) WITH (fillfactor = 80);
CREATE INDEX ON counts (hour);

-- Times whose events expired before they were written.
CREATE TABLE gap (
  since timestamptz PRIMARY KEY,
  until timestamptz NOT NULL
);

-- One row: how far the writer has come.
CREATE TABLE progress (
  -- Logical replication forbids changes to a table without a primary key.
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  -- Its position in the event stream. NULL: it begins with the oldest event.
  cursor text,
  written_until timestamptz,
  began_at timestamptz,
  -- Earlier days were dropped, and their events are ignored.
  first_day date NOT NULL
);
INSERT INTO progress (first_day) VALUES ('1970-01-01');
