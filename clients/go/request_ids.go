package raftsched

import (
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	idPrefix = "auto."
	noTag    = "00000000000000000000000000000000"
	// mostFinished bounds the releases that wait for a call. An id whose release is lost only keeps its full time.
	mostFinished = 100_000
)

// requestIDs generates ids of the form "auto.OWN.RELEASED". Each releases the id of an earlier call that can no longer
// be retried, so that the cluster can forget it. docs/worker-protocol.md has the rule.
type requestIDs struct {
	mu       sync.Mutex
	finished []string
}

func (r *requestIDs) next() string {
	var random [12]byte
	// It never returns an error.
	_, _ = rand.Read(random[:])
	released := noTag
	r.mu.Lock()
	if last := len(r.finished) - 1; last >= 0 {
		released, r.finished = r.finished[last], r.finished[:last]
	}
	r.mu.Unlock()
	// The time only keeps the cluster's rows of recent ids adjacent.
	return fmt.Sprintf("%s%08x%x.%s", idPrefix, uint32(time.Now().Unix()), random, released)
}

// end records the end of a call with these generated ids. If it has succeeded, and no attempt may still be on its way,
// it is final. Otherwise the ids keep their time, and the releases that they carry are sent again.
func (r *requestIDs) end(ids []string, isFinal bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		tag, released, _ := strings.Cut(id[len(idPrefix):], ".")
		if !isFinal {
			tag = released
		}
		if tag != noTag && len(r.finished) < mostFinished {
			r.finished = append(r.finished, tag)
		}
	}
}
