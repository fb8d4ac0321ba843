package raftsched

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	// An Ack with more results than this is sent in fragments.
	maxWholeBytes      = 256 << 10
	firstFragmentBytes = 32 << 10
	// A message that must be repeated may have been too slow, and only the receipts of fragments show its progress.
	maxWholeRepeatBytes = 64 << 10
)

// fragments holds the large messages of one stream, which travel in fragments (rule W49).
type fragments struct {
	// arrived is the beginning of the lease with the token arriving. Both are zero if there is none.
	arrived  []byte
	arriving uint64
	// uploads holds what is left of each outgoing message.
	uploads [][]byte
	// nextBytes is the most data in the next outgoing fragment, or 0 until the node's receipt has allowed one.
	nextBytes int
}

// addReport is like add, for an Ack or a Fail whose reports have this size.
func (st *stream) addReport(message *pb.WorkerMessage, bytes int, isRepeat bool) {
	if bytes <= maxWholeRepeatBytes || bytes <= maxWholeBytes && !isRepeat || message.GetAck() == nil {
		st.add(message)
	} else if data, err := proto.Marshal(message); err != nil {
		st.cancel(err)
	} else {
		st.uploads = append(st.uploads, data)
		st.sendFragment()
	}
}

func (st *stream) sendFragment() {
	if len(st.uploads) == 0 || st.nextBytes == 0 {
		return
	}
	size := min(len(st.uploads[0]), st.nextBytes)
	data, rest := st.uploads[0][:size], st.uploads[0][size:]
	if st.uploads[0], st.nextBytes = rest, 0; len(rest) == 0 {
		st.uploads[0], st.uploads = nil, st.uploads[1:]
	}
	st.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Fragment{Fragment: &pb.Fragment{Data: data, RemainingBytes: uint32(len(rest))}}})
}

func (st *stream) onFragmentReceipt(receipt *pb.FragmentReceipt) {
	// The node is still working, so the wait for its Confirm begins again.
	for i := range st.unconfirmed {
		st.unconfirmed[i].sent = uptime()
	}
	st.nextBytes = int(receipt.NextBytes)
	st.sendFragment()
}

func (s *session) onFragment(st *stream, fragment *pb.Fragment) {
	st.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_FragmentReceipt{FragmentReceipt: &pb.FragmentReceipt{}}})
	if st.arrived, st.arriving = append(st.arrived, fragment.Data...), fragment.Token; fragment.RemainingBytes > 0 {
		return
	}
	whole := &pb.ServerMessage{}
	if err := proto.Unmarshal(st.arrived, whole); err != nil {
		st.cancel(fmt.Errorf("the node's fragments are no message: %w", err))
		return
	}
	st.arrived, st.arriving = nil, 0
	s.receive(st, whole)
}
