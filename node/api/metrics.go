package api

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/count"
)

// transport, operation and rejection are the fixed label sets of the metrics.
type (
	transport uint8
	operation uint8
	rejection uint8
)

const (
	overHTTP transport = iota
	overNative
	transports
)

const (
	opPut operation = iota
	opGet
	opDelete
	opList
	opWatch
	opInfo
	opDigest
	opKeyspaces
	opMembers
	opStatus
	opLeave
	opForceLeave
	opTxn
	opSession
	opLock
	opPool
	opStrong
	opAdmin
	opUpdate
	opView
	opElements
	opHistory
	opServices
	opRegister
	opHold
	opOther
	operations
)

const (
	rejectConns rejection = iota
	rejectWatches
	rejectInflight
	rejectFrame
	rejectSlow
	rejectDraining
	rejectFiles
	rejectUnauthenticated
	rejections
)

var (
	transportNames = [transports]string{"http", "native"}
	operationNames = [operations]string{"put", "get", "delete", "list", "watch", "info", "digest", "keyspaces", "members", "status", "leave", "force_leave",
		"txn", "session", "lock", "pool", "strong", "admin", "update", "view", "elements", "history", "services", "register", "hold", "other"}
	rejectionNames = [rejections]string{"connections", "watches", "inflight_bytes", "bad_frame", "slow_reader", "draining", "files", "unauthenticated"}
)

// metrics are the server's own counters. prometheus.go exports them.
type metrics struct {
	requests    [transports][operations][numErrorClasses]atomic.Uint64
	seconds     [transports][operations]histogram
	watches     [transports]count.Counter
	reject      [rejections]count.Counter
	events      [transports]count.Counter
	connections count.Counter
	native      count.Counter
}

// secondsBuckets are the inclusive upper bounds of a histogram's buckets.
var secondsBuckets = [...]float64{10e-6, 50e-6, 100e-6, 500e-6, 1e-3, 5e-3, 20e-3, 100e-3, 1, 10}

// A histogram counts the durations of requests.
type histogram struct {
	buckets [len(secondsBuckets) + 1]atomic.Uint64 // not cumulative; the last has no upper bound
	sum     atomic.Uint64                          // the bits of a float64; nanoseconds could overflow within months
}

func (h *histogram) observe(seconds float64) {
	i, _ := slices.BinarySearch(secondsBuckets[:], seconds)
	h.buckets[i].Add(1)
	for {
		old := h.sum.Load()
		if h.sum.CompareAndSwap(old, math.Float64bits(math.Float64frombits(old)+seconds)) {
			return
		}
	}
}

// read returns the number of requests in all, the number up to each bound, and their total
// duration. The duration may lack requests that are being recorded concurrently.
func (h *histogram) read() (total uint64, upTo [len(secondsBuckets)]uint64, seconds float64) {
	for i := range upTo {
		total += h.buckets[i].Load()
		upTo[i] = total
	}
	return total + h.buckets[len(upTo)].Load(), upTo, math.Float64frombits(h.sum.Load())
}

// staysOpen reports whether a request may last for as long as its client wants.
func (op operation) staysOpen() bool { return op == opWatch || op == opServices || op == opHold }

func (m *metrics) rejected(r rejection) { m.reject[r].Inc() }

// done records a completed request.
func (m *metrics) done(t transport, op operation, err error, took time.Duration) {
	m.requests[t][op][classify(err)].Add(1)
	if !op.staysOpen() {
		m.seconds[t][op].observe(took.Seconds())
	}
}
