create table seen (order_id bigint primary key);
create table invoices (order_id bigint);
create table totals as select 0 as orders;
create table failed (order_id bigint, error text);
