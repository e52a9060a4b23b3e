module chronik-dev/clients/go

go 1.22
