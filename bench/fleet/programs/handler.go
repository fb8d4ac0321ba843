// The options and the handler that workers.go, day.go and peers.go share.
package main

import (
	"flag"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"
)

var (
	workers   = flag.Int("workers", 0, "workers, each with its own connections")
	slots     = flag.Int("slots", 0, "handlers that a worker runs at once")
	handlerMs = flag.Float64("handler-ms", 0, "mean of the exponentially distributed handler time")
	runsPath  = flag.String("runs", "", "file with one byte for each job, which counts its runs")

	runsLock sync.Mutex
	runs     = sync.OnceValue(func() []byte { return mapFile(*runsPath) })
)

type order struct {
	Customer int   `json:"customer"`
	SentUs   int64 `json:"sent_us,omitempty"`
	Fails    bool  `json:"fails,omitempty"`
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func mapFile(path string) []byte {
	file := must(os.OpenFile(path, os.O_RDWR, 0))
	defer file.Close()
	size := int(must(file.Stat()).Size())
	return must(syscall.Mmap(int(file.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED))
}

func work(in order) {
	recordStart(in)
	time.Sleep(time.Duration(rand.ExpFloat64() * *handlerMs * float64(time.Millisecond)))
}

func countRun(in order) {
	runsLock.Lock()
	defer runsLock.Unlock()
	runs()[in.Customer] = min(runs()[in.Customer], 254) + 1
}
