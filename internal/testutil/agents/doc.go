// Package agents runs real meshkv agents, and the programs that are tested with them, as
// child processes. Benchmarks, compatibility tests and fault tests all use it.
//
// Each of its types builds on the previous one:
//
//   - A [Process] is one run of a command. On Linux it cannot outlive its parent.
//   - A [Daemon] is a program with a log file, which can be stopped and restarted.
//   - An [Agent] is a Daemon that runs "meshkv agent".
//   - A [Cluster] is a set of agents with a temporary directory, open or secured.
//
// For example, without the error checks:
//
//	binary, err := agents.Binary(ctx, dir)
//	c, err := agents.New(ctx, agents.Options{Binary: binary, Agents: 5, Servers: 3})
//	defer c.Close()
//	c.Agents[4].Flags = append(c.Agents[4].Flags, "--zone", "b")
//	err = c.Start(ctx)
//	c.Agents[0].Kill()
//	err = c.Agents[0].Start()
//	err = c.Agents[0].AwaitReady(ctx)
//
// The package talks to agents only through HTTP and the command line, so it also runs
// released binaries. It must not import the product, because bench/compare copies it
// into older versions of the module.
package agents
