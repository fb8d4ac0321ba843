package raftsched

import (
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A completion stands for a claim for this long after its response. A cancel takes longer to be confirmed.
	atOnce = time.Millisecond
	// A try that runs for this long is claimed after all, so that the journal shows it.
	longTry = 100 * time.Millisecond
)

// nextClaim is a completion that stands for the claim of a step that follows at once (J23). Any other request of the
// run clears it.
type nextClaim struct {
	keySeed string
	until   time.Time
}

// unsentClaim is the claim of a try that has begun without it.
type unsentClaim struct {
	// send sends the claim at most once, and returns when that is over. timer calls it after longTry.
	send  func()
	timer *time.Timer
}

// claim returns the cluster's response to the claim of a try, or the same without asking if J23 allows that. Call
// sendUnsentClaim when the try has ended.
func (c *call) claim() (*pb.ClaimResponse, error) {
	e, step := c.e, c.stepCall()
	step.UsesOwnKey = true
	request := &pb.ClaimRequest{
		Namespace: e.Namespace, Key: c.stepKey(), Token: e.Token, ExecutionId: e.ID, KeepWhileUnfinished: true, Step: step,
	}
	// The handler's own deadline must fail the step, and not its claim.
	send := func() (*pb.ClaimResponse, error) { return pb.NewDedupServiceClient(e.client).Claim(e.ctx, request) }
	var next nextClaim
	c.locked(func() {
		next, c.next = c.next, nextClaim{}
		c.isUnclaimed = next.keySeed != "" && time.Now().Before(next.until) && !c.hasOverlapped() && c.id.repeat == 0 && c.entry == nil
		if c.isUnclaimed {
			late := sync.OnceFunc(func() {
				if _, err := send(); err != nil {
					// The try has begun, so a refusal changes nothing.
					e.client.logger.Debug("the late claim of a step has failed", "key", request.Key, "error", err)
				}
			})
			c.unsent = &unsentClaim{late, time.AfterFunc(longTry, late)}
		}
	})
	if !c.isUnclaimed {
		// If that claim came later, it would flag this step's failure as handled.
		c.sendUnsentClaim()
		return send()
	}
	digest := sha256.Sum256([]byte(next.keySeed + c.id.name))
	return &pb.ClaimResponse{Claimed: true, StepKey: fmt.Sprintf("%s-%x", e.RunIdempotencyKey(), digest[:8])}, nil
}

// sendUnsentClaim records the try that has begun without a claim, if there is one and it has no completion.
func (f *flow) sendUnsentClaim() {
	var unsent *unsentClaim
	if f.locked(func() { unsent = f.unsent }); unsent != nil {
		unsent.send()
		f.locked(func() {
			if f.unsent == unsent {
				f.dropUnsentClaim()
			}
		})
	}
}

// dropUnsentClaim requires that the caller hold the lock.
func (f *flow) dropUnsentClaim() {
	if f.unsent != nil {
		f.unsent.timer.Stop()
		f.unsent = nil
	}
}

func (f *flow) forgetNextClaim() { f.locked(func() { f.next = nextClaim{} }) }
