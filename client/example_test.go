package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
)

// addr is the address of an agent. The examples expect a new one:
//
//	meshkv agent --name host-1 --server --bootstrap-servers host-1
var addr = "127.0.0.1:7951"

// exampleClient connects to the agent.
func exampleClient() (c *client.Client, stop func()) {
	c, err := client.Dial(context.Background(), addr, nil)
	if err != nil {
		log.Fatal(err)
	}
	return c, func() { c.Close() }
}

// exampleKeyspace returns an empty eventual keyspace.
func exampleKeyspace() (ks client.Keyspace, stop func()) {
	c, stop := exampleClient()
	ks, err := c.Keyspace(context.Background(), "example")
	if err != nil {
		log.Fatal(err)
	}
	return ks, stop
}

// exampleStrong returns an empty strong keyspace.
func exampleStrong() (ks client.Strong, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, stop := exampleClient()
	if err := c.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "jobs", Mode: client.StrongMode}); err != nil {
		log.Fatal(err)
	}
	ks, err := c.Strong(ctx, "jobs")
	if err != nil {
		log.Fatal(err)
	}
	return ks, stop
}

// Connect to a node, and write, list and delete keys.
func ExampleDial() {
	ctx := context.Background()

	c, err := client.Dial(ctx, addr, nil) // for example "127.0.0.1:7951"
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := c.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	ks, err := c.Keyspace(ctx, "services")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := ks.Put(ctx, "web/1", []byte("10.0.0.1:80"), nil); err != nil {
		log.Fatal(err)
	}
	for entry, err := range ks.List(ctx, "web/", nil) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s = %s\n", entry.Key, entry.Value)
	}
	if _, err := ks.Delete(ctx, "web/1", nil); err != nil {
		log.Fatal(err)
	}
	_, err = ks.Get(ctx, "web/1", nil)
	fmt.Println("deleted:", errors.Is(err, client.ErrNotFound))
	// Output:
	// web/1 = 10.0.0.1:80
	// deleted: true
}

// Register a service under a key that disappears when its node fails, or after an hour.
func ExamplePutOptions_ephemeral() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	if _, err := ks.Put(ctx, "web/1", []byte("10.0.0.1:80"), &client.PutOptions{Ephemeral: true, TTL: time.Hour}); err != nil {
		log.Fatal(err)
	}
	entry, err := ks.Get(ctx, "web/1", nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("owner:", entry.Origin, "expires:", !entry.Expires.IsZero())
	// Output: owner: host-1 expires: true
}

// A watch reports the existing keys, then EventSynced, and then each change.
func ExampleWatch() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	if _, err := ks.Put(ctx, "web/1", []byte("10.0.0.1:80"), nil); err != nil {
		log.Fatal(err)
	}

	w, err := ks.Watch(ctx, "web/", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer w.Close()
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		switch ev.Type {
		case client.EventPut:
			fmt.Printf("put %s = %s\n", ev.Entry.Key, ev.Entry.Value)
		case client.EventSynced:
			fmt.Println("synced")
			if _, err := ks.Delete(ctx, "web/1", nil); err != nil {
				log.Fatal(err)
			}
		case client.EventResync:
			fmt.Println("missed changes: discard all state, a new snapshot follows")
		case client.EventDelete:
			fmt.Println("delete", ev.Entry.Key)
			return
		}
	}
	// Output:
	// put web/1 = 10.0.0.1:80
	// synced
	// delete web/1
}

// Keep a local copy of a prefix, and read it without I/O.
func ExampleNewMap() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	if _, err := ks.Put(ctx, "routes/10.1.0.0", []byte("host-1"), nil); err != nil {
		log.Fatal(err)
	}

	routes := client.NewMap(ks, "routes/", nil)
	defer routes.Close()
	select {
	case <-routes.Synced():
	case <-routes.Done():
		log.Fatal(routes.Err())
	}
	for entry := range routes.Range("") {
		fmt.Printf("%s via %s\n", entry.Key, entry.Value)
	}
	// Output: routes/10.1.0.0 via host-1
}

// Store structs instead of bytes.
func ExampleNewTyped() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	type Service struct {
		Host string
		Port int
	}
	services := client.NewTyped[Service](ks, client.JSONCodec{})
	if _, err := services.Put(ctx, "web/1", Service{Host: "10.0.0.1", Port: 80}, nil); err != nil {
		log.Fatal(err)
	}
	entry, err := services.Get(ctx, "web/1", nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(entry.Value.Host, entry.Value.Port)
	// Output: 10.0.0.1 80
}

// A value that cannot be decoded is reported, and the watch continues.
func ExampleTyped_Watch() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	ports := client.NewTyped[int](ks, client.JSONCodec{})
	for key, value := range map[string]string{"dns": "fifty-three", "web": "80"} {
		if _, err := ks.Put(ctx, key, []byte(value), nil); err != nil {
			log.Fatal(err)
		}
	}

	w, err := ports.Watch(ctx, "", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer w.Close()
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		switch ev.Type {
		case client.EventPut:
			fmt.Println(ev.Entry.Key, ev.Entry.Value)
		case client.EventUndecodable: // ev.Err has the cause
			fmt.Println("skipping", ev.Entry.Key)
		case client.EventSynced:
			return
		}
	}
	// Unordered output:
	// skipping dns
	// web 80
}

// React to changes of decoded values.
func ExampleTyped_Map() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	weights := client.NewTyped[int](ks, client.MsgpackCodec{})
	changed := make(chan string, 1)
	m := weights.Map("web/", &client.TypedMapOptions[int]{
		OnChange: func(c client.TypedMapChange[int]) { changed <- c.Key },
		OnError:  func(err error) { log.Print(err) },
	})
	defer m.Close()

	if _, err := weights.Put(ctx, "web/1", 10, nil); err != nil {
		log.Fatal(err)
	}
	entry, err := m.Get(<-changed)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(entry.Key, entry.Value)
	// Output: web/1 10
}

// A counter is a CRDT: concurrent increments on different nodes add up.
func ExampleCounterOf() {
	ks, stop := exampleKeyspace()
	defer stop()
	ctx := context.Background()

	hits := client.CounterOf(ks, "hits")
	for range 3 {
		if _, err := hits.Add(ctx, 1); err != nil {
			log.Fatal(err)
		}
	}
	total, err := hits.Value(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(total)
	// Output: 3
}

// Compare-and-swap: write only if the key has not changed. This requires a strong keyspace.
func ExamplePutOptions_compareAndSwap() {
	jobs, stop := exampleStrong()
	defer stop()
	ctx := context.Background()

	version, err := jobs.Put(ctx, "42/state", []byte("queued"), &client.PutOptions{IfAbsent: true})
	if err != nil {
		log.Fatal(err)
	}
	for _, worker := range []string{"a", "b"} {
		_, err := jobs.Put(ctx, "42/state", []byte("running on "+worker), &client.PutOptions{IfVersion: version})
		switch {
		case err == nil:
			fmt.Println(worker, "claimed the job")
		case errors.Is(err, client.ErrConflict):
			fmt.Println(worker, "was too late")
		default: // after ErrUnknownOutcome, read the key to learn the result
			log.Fatal(err)
		}
	}
	// Output:
	// a claimed the job
	// b was too late
}

// Hold a lock, and write in a transaction that takes effect only while the lock is held.
func ExampleStrong_lock() {
	jobs, stop := exampleStrong()
	defer stop()
	ctx := context.Background()

	held, err := jobs.Lock(ctx, "nightly", nil)
	if err != nil {
		log.Fatal(err)
	}
	txn := &client.Txn{
		Compares: []client.Compare{client.Guard("nightly", held.Token())},
		Then:     []client.TxnOp{{Put: &client.TxnPut{Key: "nightly/state", Value: []byte("done")}}},
	}
	result, err := jobs.Txn(ctx, txn)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("with the lock:", result.Succeeded)

	if err := held.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	result, err = jobs.Txn(ctx, txn)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("without it:", result.Succeeded)
	// Output:
	// with the lock: true
	// without it: false
}

// Elect a leader, and observe who it is.
func ExampleStrong_election() {
	jobs, stop := exampleStrong()
	defer stop()
	ctx := context.Background()

	leadership, err := jobs.Campaign(ctx, "scheduler", []byte("host-1"), nil) // blocks until elected
	if err != nil {
		log.Fatal(err)
	}
	defer leadership.Unlock(ctx) // stop acting as the leader if leadership.Lost() is closed

	observer, err := jobs.Observe(ctx, "scheduler")
	if err != nil {
		log.Fatal(err)
	}
	defer observer.Close()
	for {
		leader, err := observer.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		if leader.Elected {
			fmt.Printf("the leader is %s\n", leader.Value)
			return
		}
	}
	// Output: the leader is host-1
}

// Allocate unique integers, such as VLAN IDs.
func ExampleAllocator() {
	jobs, stop := exampleStrong()
	defer stop()
	ctx := context.Background()

	vlans := jobs.Allocator("vlans")
	if err := vlans.Define(ctx, 100, 199); err != nil {
		log.Fatal(err)
	}
	block, err := vlans.Allocate(ctx, &client.AllocateOptions{Label: "tenant-a"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("VLAN", block.First)
	// Output: VLAN 100
}

// Register a service for as long as this process lives, and find it.
func ExampleClient_Hold() {
	ctx := context.Background()
	c, err := client.Dial(ctx, addr, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	hold, err := c.Hold(ctx, client.HoldEntry{Service: &client.Service{Name: "web", Port: 8080}})
	if err != nil {
		log.Fatal(err)
	}
	defer hold.Close()

	// Wait until the service has a healthy instance. The query blocks while the index is q.Index.
	q := client.ServiceQuery{Service: "web", Status: []client.CheckStatus{client.CheckPassing}}
	var found client.ServiceResult
	for len(found.Instances) == 0 {
		if found, err = c.Services().Instances(ctx, &q); err != nil {
			log.Fatal(err)
		}
		q.Index = found.Index
	}
	fmt.Println(found.Instances[0].Host(), found.Instances[0].Service.Port)
	// Output: 127.0.0.1 8080
}

// Receive member events, and divide keys among the live members.
func ExampleNewMembership() {
	n, stop := exampleClient() // or an embedded node
	defer stop()
	ctx := context.Background()

	if err := n.UpdateMeta(ctx, map[string]string{"port": "8080"}); err != nil {
		log.Fatal(err)
	}
	members := client.NewMembership(n, &client.MembershipOptions{
		Group: "workers", // only the members that run this code, and are in contact with the cluster
		OnEvent: func(ev client.MemberEvent) {
			fmt.Println(ev.Type, ev.Member.Name, ev.Member.Meta["port"])
		},
	})
	defer members.Close()
	<-members.Changed() // after the first list, and after every change
	fmt.Println("owns job-7:", members.Owns("job-7"))
	// Output:
	// join host-1 8080
	// owns job-7: true
}

// Run a job on one node at a time.
func ExampleRunAsLeader() {
	jobs, stop := exampleStrong()
	defer stop()
	ctx := context.Background()

	err := client.RunAsLeader(ctx, jobs, "billing", nil, func(ctx context.Context, token client.FencingToken) error {
		fmt.Println("leading with fencing token", token)
		guard := client.LockToken{Lock: "billing", Token: token} // rejects the write of a former leader
		_, err := jobs.Put(ctx, "billed-until", []byte("March"), &client.PutOptions{Guard: guard})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: leading with fencing token 1
}

// Reconcile the world with a map, once at first and again after every change.
func ExampleMap_Changed() {
	ks, stop := exampleKeyspace()
	defer stop()
	routes := client.NewMap(ks, "routes/", nil)
	defer routes.Close()
	install := func(wanted []client.Entry) { fmt.Println("installing", len(wanted), "routes") }
	deleteAllExcept := func([]client.Entry) {
		routes.Close() // ends the example
	}

	for {
		select {
		case <-routes.Changed():
		case <-routes.Done():
			return
		}
		wanted := slices.Collect(routes.Range(""))
		install(wanted)
		if _, stale := routes.Stale(); !stale { // after reading the map, never before
			deleteAllExcept(wanted)
		}
	}
	// Output: installing 0 routes
}
