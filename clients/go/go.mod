module github.com/chronik-dev/chronik-dev/clients/go

go 1.22
