// Package nodetest runs clusters of whole nodes in virtual time, on an in-memory
// network.
//
//	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
//		nodes := c.Form(nodetest.Shape{Servers: 3, Agents: 2, Secured: true})
//		c.Net.Isolate("s1")
//		time.Sleep(time.Hour)
//		nodes[1].Crash()
//		nodes[1].Disk.Wipe()
//		nodes[1].Start()
//		...
//	})
//
// The nodes are the product with its default timeouts. They use the seams of
// [node.Config]: Network, Listen and Now. Their data directories are on a simulated [Disk].
//
// # Virtual time
//
// Run executes the test in a [testing/synctest] bubble. The clock starts at
// 2000-01-01, and advances only when every goroutine is blocked on a channel, a
// timer, a [sync.Cond], a [sync.WaitGroup] or the test network. Results therefore
// do not depend on how fast or busy the machine is. The scheduling of goroutines
// still varies, so a run cannot be replayed.
//
// To wait, prefer the event itself: a watch, a write concern, a channel. Use
// [Settle] to let a known time pass, and [Await] for state that has no event.
//
// A bubble does not allow t.Run or t.Parallel; call them before Run. A goroutine
// that waits for a [sync.Mutex] or a real socket stops the clock, and the test
// hangs until the -timeout of "go test". In the stack dump, look for a goroutine
// of the bubble that is not marked "durable". If it waits for a mutex that is held
// across I/O, make that an iomutex.Mutex.
package nodetest
