// The senders of single jobs that workers.go and peers.go share.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"
)

// sendLog is the header of the file that ../sends.py describes. A sendRecord for each job follows it.
type sendLog struct{ ready, startUs, sends, ended atomic.Int64 }

type sendRecord struct{ beganUs, acceptedUs, startedUs int64 }

type phase struct {
	Senders       int
	Rate, Seconds float64
}

type sendFunc func(context.Context, order) error

var (
	sendsPath   = flag.String("sends", "", "file that records the times of each send")
	phasesJSON  = flag.String("phases", "[]", "the senders, their total rate and the seconds of each phase, as JSON")
	openLoop    = flag.Bool("open-loop", false, "send on schedule, even while earlier sends have no response")
	sendTimeout = flag.Duration("send-timeout", 0, "deadline of a send with all its retries")

	firstFailure sync.Once
	sends        = sync.OnceValues(func() (*sendLog, []sendRecord) {
		file := mapFile(*sendsPath)
		records := file[unsafe.Sizeof(sendLog{}):]
		count := len(records) / int(unsafe.Sizeof(sendRecord{}))
		return (*sendLog)(unsafe.Pointer(&file[0])), unsafe.Slice((*sendRecord)(unsafe.Pointer(&records[0])), count)
	})
)

func seconds(count float64) time.Duration { return time.Duration(count * float64(time.Second)) }

func recordStart(in order) {
	if in.SentUs != 0 {
		_, records := sends()
		atomic.CompareAndSwapInt64(&records[in.Customer].startedUs, 0, time.Now().UnixMicro())
	}
}

func sendOne(send sendFunc) {
	header, records := sends()
	in := order{Customer: int(header.sends.Add(1) - 1), SentUs: time.Now().UnixMicro()}
	records[in.Customer].beganUs = in.SentUs
	ctx, cancel := context.WithTimeout(context.Background(), *sendTimeout)
	defer cancel()
	if err := send(ctx, in); err != nil {
		firstFailure.Do(func() { log.Print("the first failed send: ", err) })
		return
	}
	records[in.Customer].acceptedUs = time.Now().UnixMicro()
}

// pace calls send at the times of one sender's Poisson process. Sends that are overdue at the end are dropped.
func (p phase) pace(next, end time.Time, send func()) {
	for {
		next = next.Add(seconds(rand.ExpFloat64() * float64(p.Senders) / p.Rate))
		if next.After(end) || time.Now().After(end) {
			return
		}
		time.Sleep(time.Until(next))
		send()
	}
}

// runSenders makes each sender with connect, waits for the start, and returns when all sends have ended.
func runSenders(connect func() sendFunc) {
	var phases []phase
	check(json.Unmarshal([]byte(*phasesJSON), &phases))
	var senders []sendFunc
	for _, one := range phases {
		for len(senders) < one.Senders {
			senders = append(senders, connect())
		}
	}
	if len(senders) == 0 {
		return
	}
	header, _ := sends()
	header.ready.Store(1)
	for header.startUs.Load() == 0 {
		time.Sleep(10 * time.Millisecond)
	}
	var group sync.WaitGroup
	for number, send := range senders {
		next := func() { sendOne(send) }
		if *openLoop {
			next = func() { group.Go(func() { sendOne(send) }) }
		}
		group.Go(func() {
			begin := time.UnixMicro(header.startUs.Load())
			for _, one := range phases {
				end := begin.Add(seconds(one.Seconds))
				if number < one.Senders {
					one.pace(begin, end, next)
				}
				begin = end
			}
		})
	}
	group.Wait()
	header.ended.Store(1)
}
