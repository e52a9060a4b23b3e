// Holds two clusters for the lifetime tests of compat/libraries.py.
package main

import (
	"bufio"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"

	chronik "chronik-dev/libraries/go"
)

func main() {
	if slices.Contains(os.Args, "handle") {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	printStatus(must(chronik.Start(chronik.Options{Nodes: 1})))
	cluster := must(chronik.Start(chronik.Options{Nodes: 1}))
	for _, name := range []string{"HOME", "XDG_DATA_HOME", "CHRONIK_BIN"} {
		os.Setenv(name, "/dev/null")
	}
	os.Chdir("/")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		runtime.GC()
		printStatus(cluster)
	}
}

func printStatus(cluster *chronik.Cluster) {
	fmt.Println(string(must(cluster.Command("status"))))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
