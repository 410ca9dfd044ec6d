// Command etcdwatch measures the latency from a put to its watch event, using the etcd
// v3 API.
//
//	go -C bench run ./etcdwatch -addr 127.0.0.1:2379
//	go -C bench run ./etcdwatch -meshkv BIN -etcd BIN -watches 5000 -time 3s
//
// The second form starts three meshkv servers and three etcd members. It compares a meshkv
// agent that is not a server with the etcd members.
//
// Each watch covers a range of ten keys. All watches share one stream, as they do in
// clientv3.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/meshkv/meshkv/bench/internal/measure"
)

const keys = 10 // number of keys in each watched range

// A load describes one measurement.
type load struct {
	watches, rate int
	length        time.Duration
}

func main() {
	var o load
	addr := flag.String("addr", "127.0.0.1:2379", "HOST:PORT of the server")
	meshkv := flag.String("meshkv", "", "path of meshkv; with -etcd, start a cluster of each and compare them")
	etcd := flag.String("etcd", "", "path of etcd")
	rounds := flag.Int("rounds", 5, "measurements of each system in a comparison")
	flag.IntVar(&o.watches, "watches", 1000, "number of watches")
	flag.IntVar(&o.rate, "rate", 1000, "puts per second")
	flag.DurationVar(&o.length, "time", 10*time.Second, "duration of one measurement")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch {
	case o.watches < 1 || *rounds < 1 || o.length.Seconds()*float64(o.rate) < 1:
		log.Fatal("-watches, -rounds, -rate and -time must be positive, and allow at least one put")
	case (*meshkv == "") != (*etcd == ""):
		log.Fatal("a comparison needs both -meshkv and -etcd")
	case *meshkv != "":
		if err := compare(ctx, *meshkv, *etcd, *rounds, o); err != nil {
			log.Fatal(err)
		}
	default:
		took, err := o.run(ctx, *addr)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%d watches, %d puts/s: from put to event p50 %.2f ms, p99 %.2f ms, longest %.2f ms; to the put's response p50 %.2f ms, p99 %.2f ms\n",
			o.watches, o.rate, measure.Percentile(took.events, 50), measure.Percentile(took.events, 99), measure.Percentile(took.events, 100),
			measure.Percentile(took.puts, 50), measure.Percentile(took.puts, 99))
	}
}

func dial(addr string) (*grpc.ClientConn, error) {
	return grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// latencies holds the times from the start of each put to its event, and to its response,
// in milliseconds.
type latencies struct{ events, puts []float64 }

// run opens the watches and makes the puts, both at the server at addr.
func (o load) run(ctx context.Context, addr string) (took latencies, err error) {
	ctx, cancel := context.WithTimeout(ctx, o.length+time.Minute)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	conn, err := dial(addr)
	if err != nil {
		return took, err
	}
	defer conn.Close()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return took, err
	}
	for i := range o.watches {
		create := &pb.WatchCreateRequest{Key: fmt.Appendf(nil, "w/%05d/", i), RangeEnd: fmt.Appendf(nil, "w/%05d0", i)}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			return took, err
		}
		created, err := stream.Recv()
		if err != nil {
			return took, err
		}
		if created.Canceled {
			return took, fmt.Errorf("the server rejected watch %d: %s", i, created.CancelReason)
		}
	}
	count := int(o.length.Seconds() * float64(o.rate))
	puts := make(chan []float64, 1)
	go func() { puts <- put(ctx, pb.NewKVClient(conn), o, count, fail) }()
	for len(took.events) < count {
		a, err := stream.Recv()
		if err != nil {
			return took, fmt.Errorf("after %d of %d events: %w", len(took.events), count, cmp.Or(context.Cause(ctx), err))
		}
		for _, ev := range a.Events {
			sent, err := strconv.ParseInt(string(ev.Kv.Value), 10, 64)
			if err != nil {
				return took, err
			}
			took.events = append(took.events, measure.Millis(time.Since(time.Unix(0, sent))))
		}
	}
	took.puts = <-puts
	return took, context.Cause(ctx)
}

// put issues puts at a fixed rate, without waiting for earlier ones to complete, and returns
// their latencies in milliseconds. It passes the error of each failed put to fail.
func put(ctx context.Context, kv pb.KVClient, o load, count int, fail func(error)) []float64 {
	took, begun := make([]float64, count), time.Now()
	var calls sync.WaitGroup
	for i := 0; i < count && ctx.Err() == nil; i++ {
		time.Sleep(time.Until(begun.Add(time.Duration(i) * time.Second / time.Duration(o.rate))))
		key := fmt.Appendf(nil, "w/%05d/%d", rand.IntN(o.watches), rand.IntN(keys))
		calls.Go(func() {
			start := time.Now()
			if _, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: strconv.AppendInt(nil, start.UnixNano(), 10)}); err != nil {
				fail(err)
			}
			took[i] = measure.Millis(time.Since(start))
		})
	}
	calls.Wait()
	return took
}
