// Runs the workers of bench.day in one process, and records every attempt. The arguments are their queues.
package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"raftsched"
)

var (
	epochMs = flag.Int64("epoch-ms", 0, "the cluster's time from which the recorded times count")
	aheadMs = flag.Int64("ahead-ms", 0, "how far the cluster's clock is ahead of this process's")

	// The records that are not in the file yet. ../../day/attempts.py has their layout.
	unwritten     []byte
	unwrittenLock sync.Mutex
)

func nowMs() int64 { return time.Now().UnixMilli() + *aheadMs - *epochMs }

func handle(_ context.Context, e *raftsched.Execution, in order) (result int, err error) {
	startedMs, failed := nowMs(), int64(0)
	work(in)
	if in.Fails && e.Attempt == 1 {
		failed, err = 1, fmt.Errorf("no response for customer %d", in.Customer)
	}
	record := [...]int64{int64(in.Customer), failed, e.ScheduledFor.UnixMilli() - *epochMs, startedMs, nowMs()}
	unwrittenLock.Lock()
	defer unwrittenLock.Unlock()
	for _, field := range record {
		unwritten = binary.LittleEndian.AppendUint32(unwritten, uint32(field))
	}
	return in.Customer, err
}

func writeRecords(file *os.File) {
	for range time.Tick(100 * time.Millisecond) {
		unwrittenLock.Lock()
		records := unwritten
		unwritten = nil
		unwrittenLock.Unlock()
		must(file.Write(records))
	}
}

func main() {
	handlers := flag.Int("handlers", 0, "number of handler names")
	attemptsPath := flag.String("attempts", "", "file to which a record of each attempt is appended")
	flag.Parse()
	go writeRecords(must(os.OpenFile(*attemptsPath, os.O_WRONLY|os.O_APPEND, 0)))
	for number := range *workers {
		worker := &raftsched.Worker{Name: fmt.Sprint("worker-", number), Queues: flag.Args(), Concurrency: *slots}
		for handler := range *handlers {
			raftsched.Handle(worker, fmt.Sprint("h", handler), handle)
		}
		go func() { log.Fatal(worker.Run(context.Background())) }()
		time.Sleep(4 * time.Millisecond)
	}
	select {}
}
