// Package plans contains only tests, which run the real agents and commands in virtual time.
//
// The random operator performs seeded sequences of documented procedures on a cluster under
// client load. Fault plans add faults, churn, and the workloads and checkers of the fault
// suite. The search adds every feature and command of the product. Pod plans crash,
// pause and replace the identical replicas of an application that embeds a node.
//
// Package internal/testutil/operator has the plans and the oracle, and
// jepsen/README.md explains how to run them.
package plans
