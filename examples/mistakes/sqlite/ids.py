"""Prints the id of each stored invoice."""

import sqlite3

for (invoice,) in sqlite3.connect("invoices.db").execute("select id from invoices"):
    print(invoice)
