-- Boundary values of each column type, one in each row. See column_values.rs.
CREATE EXTENSION citext;
CREATE TABLE samples (
    id serial PRIMARY KEY, flag bool, whole int8, amount numeric, ratio float8, day date, moment timestamp, zoned timestamptz,
    word text, caseless citext, padded char(4), document jsonb, flags bool[], wholes int8[], amounts numeric(22, 2)[],
    days date[], moments timestamp[], words text[], caselesses citext[], paddeds char(4)[]
);
INSERT INTO samples (flag) VALUES (true), (false), (NULL);
INSERT INTO samples (whole) VALUES (0), (9007199254740992), (9007199254740993), (-9007199254740993), (1790000000000000001),
    (1790000000000000002), (9223372036854775807), (-9223372036854775808);
INSERT INTO samples (amount) VALUES (0), (12.50), (-0.01), (1790000000000000001), (18446744073709551617);
INSERT INTO samples (ratio) VALUES (0.1), ('-0'), (1e20), (5e-324), (0.30000000000000004), ('NaN'), ('Infinity');
INSERT INTO samples (day) VALUES ('0001-01-01'), ('1582-10-04'), ('1969-12-31'), ('9999-12-30'), ('9999-12-31'), ('10000-01-01'),
    ('infinity'), ('-infinity'), ('0044-03-15 BC');
INSERT INTO samples (moment) VALUES ('0001-01-01'), ('1969-12-31 23:59:59.999999'), ('2030-01-01 00:00:00.0005'), ('9999-12-31'),
    ('9999-12-31 23:59:59.999'), ('9999-12-31 23:59:59.999999'), ('infinity'), ('-infinity');
INSERT INTO samples (zoned) VALUES ('1900-01-01Z'), ('2030-01-01 05:45+05:45'), ('9999-12-31Z'), ('9999-12-31 23:59:59Z'),
    ('9999-12-31 23:59:59-08'), ('infinity'), ('-infinity');
INSERT INTO samples (word) VALUES ('eu'), ('EU'), (' eu '), ('TRUE'), ('007'), ('a,"b"\'), (E'two\nlines'), ('{eu}'), ('ü🙂');
INSERT INTO samples (caseless) VALUES ('eu'), ('Eu'), ('us');
INSERT INTO samples (padded) VALUES ('eu'), (' eu'), ('euro');
INSERT INTO samples (document) VALUES ('{"id": 1790000000000000001}'), ('{"id": 1790000000000000002}'), ('{"id": 1, "more": [null]}');
INSERT INTO samples (flags) VALUES ('{t,f}'), ('{f}'), ('{}');
INSERT INTO samples (wholes) VALUES ('{1790000000000000001}'), ('{1790000000000000002,-1}'), ('{1,NULL}');
INSERT INTO samples (amounts) VALUES ('{12.5,3}'), ('{-0.01}');
INSERT INTO samples (days) VALUES ('{9999-12-31}'), ('{9999-12-30,1969-12-31}');
INSERT INTO samples (moments) VALUES ('{9999-12-31}'), ('{"2030-01-01 00:00:00.000001"}');
INSERT INTO samples (words) VALUES ('{eu,us}'), ('{}'), ('{"eu,us","NULL","","\"\\{"}'), ('{us,NULL}'), ('[0:1]={us,eu}');
INSERT INTO samples (caselesses) VALUES ('{EU}'), ('{us}');
INSERT INTO samples (paddeds) VALUES ('{eu}'), ('{euro}');
