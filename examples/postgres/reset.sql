drop table if exists seen, invoices;
create table seen (order_id bigint primary key);
create table invoices (order_id bigint);
