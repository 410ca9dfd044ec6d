// Package operator is the pure part of the random operator test, which checks that
// no sequence of documented procedures loses data or makes a health signal lie.
//
// [Generate] derives a [Plan] from a seed. A driver executes the plan and reports
// what clients saw to an [Oracle], and what it knows about the cluster as [Facts].
// [Minimize] reduces a failing plan to a short one. The driver is TestRandomOperator
// in jepsen/plans, which runs the real commands in virtual time.
//
// [GenerateFaults] derives plans that add faults, churn, larger clusters and the
// workloads of the fault suite. Their driver is TestFaultPlans, in the same package.
//
// A [Search] derives fault plans from the pairs of a workload and a step that have not run yet.
// A [Register] models one key of such a workload through writes, mistakes and repairs.
//
// [GeneratePods] derives plans of what an orchestrator does to identical replicas, and a
// [PodOracle] judges them. Their driver is TestPodPlans.
package operator
