module chronik-dev/libraries/go

go 1.27
