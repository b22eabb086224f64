-- The tables and functions of a store. They are created once, in one transaction.
--
-- Each operation is one call of a function. So it is one transaction without state in the session,
-- which works behind a pooler, and a client that stalls holds no lock.
--
-- The planner's settings keep plans that were made for empty tables correct for large ones.

-- One row. Batches lock it, so they become visible in the order of their timestamps.
CREATE TABLE decube.clock (
    format integer NOT NULL,
    -- In microseconds. It identifies the store in all copies of its database.
    created bigint NOT NULL DEFAULT extract(epoch FROM now()) * 1000000,
    -- The timestamp of the last batch.
    latest bigint NOT NULL DEFAULT 1,
    -- Batches that were prepared before this timestamp fail.
    fenced bigint NOT NULL DEFAULT 0,
    -- The oldest timestamp that can be read, and the next one to become that.
    oldest bigint NOT NULL DEFAULT 0,
    marked bigint NOT NULL DEFAULT 0,
    marked_at timestamptz NOT NULL DEFAULT now(),
    -- When an operator has last accepted a rollback, in microseconds since `created`.
    epoch bigint NOT NULL DEFAULT 0,
    is_rolled_back boolean NOT NULL DEFAULT false
);
INSERT INTO decube.clock (format) VALUES (1);

-- The last batch of each client. It shows a loss even after others have advanced the clock again.
CREATE TABLE decube.clients (id bigint PRIMARY KEY, committed bigint NOT NULL);

-- The current values. An index entry has at most 2,704 bytes, so a key is `head || tail`, and the
-- index has a digest in place of the tail.
CREATE TABLE decube.keys (
    written bigint NOT NULL,
    head bytea NOT NULL,
    digest bytea NOT NULL,
    tail bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (head, digest)
) WITH (fillfactor = 90, toast_tuple_target = 8160, autovacuum_vacuum_scale_factor = 0.05);

-- Earlier values, for reads from `written` until before `replaced`. Reads are at recent timestamps,
-- so they need only the last few rows.
CREATE TABLE decube.replaced (
    replaced bigint NOT NULL,
    written bigint NOT NULL,
    key bytea NOT NULL,
    value bytea NOT NULL
) WITH (toast_tuple_target = 8160, autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX ON decube.replaced (replaced);

-- Without a primary key, a table in a publication FOR ALL TABLES would reject updates and deletes.
ALTER TABLE decube.clock REPLICA IDENTITY FULL;
ALTER TABLE decube.replaced REPLICA IDENTITY FULL;

CREATE FUNCTION decube.head(key bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$ SELECT substr(key, 1, 2000) $$;

CREATE FUNCTION decube.tail(key bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$ SELECT substr(key, 2001) $$;

CREATE FUNCTION decube.digest(key bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$ SELECT CASE WHEN length(key) > 2000 THEN sha256(key) ELSE '' END $$;

-- Returns the latest timestamp, if the database has all that the client knows, and can be read at
-- `read_at`. `known` is the client's epoch, its id, its latest timestamp and its last batch.
CREATE FUNCTION decube.verify(known bigint[], read_at bigint) RETURNS bigint
LANGUAGE plpgsql STABLE AS $$
DECLARE
    state record;
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the server is a standby';
    END IF;
    SELECT *, coalesce((SELECT committed FROM decube.clients WHERE id = known[2]), 0) AS committed
        INTO STRICT state FROM decube.clock;
    IF state.epoch > known[1] THEN
        RAISE SQLSTATE 'DC001' USING MESSAGE = 'a rollback was accepted';
    ELSIF state.is_rolled_back THEN
        RAISE SQLSTATE 'DC002' USING MESSAGE = 'the database has lost acknowledged writes';
    ELSIF state.epoch < known[1] OR state.latest < known[3] OR state.committed < known[4] THEN
        RAISE SQLSTATE 'DC003' USING MESSAGE = 'the database has lost acknowledged writes';
    ELSIF read_at < state.oldest THEN
        RAISE SQLSTATE 'DC004' USING MESSAGE = 'the read took too long: its versions are removed';
    END IF;
    RETURN state.latest;
END $$;

CREATE FUNCTION decube.get(known bigint[], read_at bigint, names bytea[])
RETURNS TABLE (number bigint, found_value bytea)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_nestloop = off
SET jit = off AS $$
BEGIN
    IF decube.verify(known, read_at) > read_at THEN
        RETURN QUERY SELECT n.number, r.value
            FROM unnest(names) WITH ORDINALITY AS n (key, number) JOIN decube.replaced r USING (key)
            WHERE r.replaced > read_at AND r.written <= read_at;
    END IF;
    RETURN QUERY SELECT n.number, k.value
        FROM unnest(names) WITH ORDINALITY AS n (key, number), LATERAL (
            SELECT value FROM decube.keys
            WHERE head = decube.head(n.key) AND digest = decube.digest(n.key) AND written <= read_at
            LIMIT 1
        ) k;
END $$;

-- Returns the first pairs of both tables. The client merges them.
CREATE FUNCTION decube.scan(
    known bigint[], read_at bigint, first bytea, stop bytea, pairs bigint, keys_only boolean
) RETURNS TABLE (found_key bytea, found_value bytea)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off SET jit = off SET work_mem = '32MB' AS $$
DECLARE
    last_head bytea := CASE stop WHEN '' THEN decode(repeat('ff', 2000), 'hex')
        ELSE decube.head(stop) END;
BEGIN
    IF decube.verify(known, read_at) > read_at THEN
        RETURN QUERY SELECT key, CASE WHEN keys_only THEN '' ELSE value END FROM decube.replaced
            WHERE replaced > read_at AND written <= read_at
                AND key >= first AND (stop = '' OR key < stop)
            ORDER BY key LIMIT pairs;
    END IF;
    RETURN QUERY SELECT head || tail, CASE WHEN keys_only THEN '' ELSE value END FROM decube.keys
        WHERE head BETWEEN decube.head(first) AND last_head AND written <= read_at
            AND head || tail >= first AND (stop = '' OR head || tail < stop)
        ORDER BY head, tail LIMIT pairs;
END $$;

-- Writes a batch and returns its timestamp, or NULL for a conflict. A NULL value deletes its key.
-- Without `prepared`, it is a fence: no batch that was prepared before can be written any more.
CREATE FUNCTION decube.write(known bigint[], prepared bigint, names bytea[], contents bytea[])
RETURNS bigint
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off
SET lock_timeout = '3s' AS $$
DECLARE
    state decube.clock;
BEGIN
    PERFORM decube.verify(known, NULL);
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    UPDATE decube.clock
        SET latest = latest + 1, fenced = CASE WHEN prepared IS NULL THEN latest + 1 ELSE fenced END
        RETURNING * INTO STRICT state;
    IF prepared < greatest(state.fenced, state.oldest) THEN
        RETURN NULL;
    ELSIF prepared < state.latest - 1 THEN
        IF EXISTS (
            SELECT FROM unnest(names) AS n (key), LATERAL (
                SELECT FROM decube.keys
                WHERE head = decube.head(n.key) AND digest = decube.digest(n.key)
                    AND written > prepared
                LIMIT 1
            ) k
        ) OR EXISTS (
            SELECT key FROM decube.replaced WHERE replaced > prepared INTERSECT SELECT unnest(names)
        ) THEN
            RETURN NULL;
        END IF;
    END IF;
    WITH previous AS (
        INSERT INTO decube.replaced SELECT state.latest, k.written, n.key, k.value
        FROM unnest(names) AS n (key), LATERAL (
            SELECT written, value FROM decube.keys
            WHERE head = decube.head(n.key) AND digest = decube.digest(n.key) LIMIT 1
        ) k
    ), deleted AS (
        DELETE FROM decube.keys WHERE ctid = ANY (ARRAY(
            SELECT k.ctid FROM unnest(names, contents) AS n (key, value), LATERAL (
                SELECT ctid FROM decube.keys
                WHERE head = decube.head(n.key) AND digest = decube.digest(n.key) LIMIT 1
            ) k WHERE n.value IS NULL
        ))
    )
    INSERT INTO decube.keys
        SELECT state.latest, decube.head(key), decube.digest(key), decube.tail(key), value
        FROM unnest(names, contents) AS n (key, value) WHERE value IS NOT NULL
        ON CONFLICT (head, digest) DO UPDATE SET written = excluded.written, value = excluded.value;
    INSERT INTO decube.clients VALUES (known[2], state.latest)
        ON CONFLICT (id) DO UPDATE SET committed = excluded.committed;
    RETURN state.latest;
END $$;

-- Gives up the timestamps that were replaced at least `history_s` ago.
CREATE FUNCTION decube.expire(history_s double precision) RETURNS void
LANGUAGE sql SET lock_timeout = '3s' AS $$
    UPDATE decube.clock SET oldest = marked, marked = latest, marked_at = now()
    WHERE marked_at NOT BETWEEN now() - make_interval(secs => history_s) AND now()
$$;

-- Removes some values that no read can need, and returns their number.
CREATE FUNCTION decube.collect(rows_max bigint) RETURNS bigint
LANGUAGE sql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
    WITH removed AS (
        DELETE FROM decube.replaced WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM decube.replaced WHERE replaced <= (SELECT oldest FROM decube.clock)
            ORDER BY replaced LIMIT rows_max
        )) RETURNING 1
    )
    SELECT count(*) FROM removed
$$;

-- Names the last batch, which only copies of the database from this time on have.
CREATE FUNCTION decube.position(known bigint[]) RETURNS bigint[]
LANGUAGE sql STABLE AS $$
    SELECT ARRAY[created, epoch, coalesce(last.id, 0), coalesce(last.committed, 0)]
    FROM decube.clock LEFT JOIN (
        SELECT * FROM decube.clients ORDER BY committed DESC LIMIT 1
    ) last ON true
    WHERE decube.verify(known, NULL) > 0
$$;

-- Marks the database if it is an earlier copy of the one that has returned the position `seen`.
CREATE FUNCTION decube.check_position(seen bigint[]) RETURNS void
LANGUAGE sql AS $$
    UPDATE decube.clock SET is_rolled_back = true
    WHERE created = seen[1] AND (seen[2], seen[4])
        > (epoch, coalesce((SELECT committed FROM decube.clients WHERE id = seen[3]), 0))
$$;

-- For operators: continues with the data of a database that went back in time.
CREATE FUNCTION decube.accept_rollback() RETURNS text
LANGUAGE sql AS $$
    UPDATE decube.clock SET is_rolled_back = false,
        epoch = greatest(epoch + 1, (extract(epoch FROM now()) * 1000000)::bigint - created)
    RETURNING 'accepted: restart all servers'
$$;
