//go:build linux && integration

package main

import (
	"fmt"
	"time"
)

// testReplicas runs examples/agent as a Deployment. No step runs a command at a replica.
func testReplicas(ns *namespace) {
	ns.sh("./meshkv ca init --out ca; kubectl create secret generic ca --from-file=authority.pem=ca/authority.pem")
	ns.leadsAfter("kubectl create -f "+ns.node.checkout+"/compat/kubernetes/testdata/agent.yaml", 3)

	ns.leadsAfter(killTwo, 3)
	ns.expect("kubectl get pods -o 'jsonpath={..restartCount}' | tr ' ' '\\n' | sort | xargs", "0 1 1")

	ns.leadsAfter("kubectl delete pods --all --wait=false", 3)
	for _, replicas := range []int{1, 5, 0, 3} {
		ns.leadsAfter(fmt.Sprint("kubectl scale deployment agent --replicas ", replicas), replicas)
	}
}

// killTwo kills two containers at once, as the OOM killer would. The kubelet restarts them in their pods.
const killTwo = `ids=$(kubectl get pods -o 'jsonpath={.items[0:2].status.containerStatuses[0].containerID}')
pids=$(for id in $ids; do ctr -n k8s.io tasks ls | awk -v id=${id#containerd://} '$1 == id && $2 > 0 {print $2}'; done)
kill -9 $pids`

// leadsAfter runs a script, and waits until the Deployment has that many running pods. Exactly one
// of them must then keep writing a report that counts them all, unless there is none.
func (ns *namespace) leadsAfter(script string, replicas int) {
	ns.t.Helper()
	ns.sh(script)
	start := time.Now()
	ns.await(fmt.Sprintf(`kubectl get pods --no-headers > pods; cat pods >&2
[ $(wc -l < pods) = %[1]d ]; [ $(grep -c '1/1 *Running' pods || true) = %[1]d ]
[ %[1]d != 0 ] || exit 0
since=$(date -u -d '1 second' +%%FT%%TZ); sleep 12 # the leader reports every 10 s
kubectl logs -l app=agent --tail -1 --since-time $since | grep -o 'reported .*' | sort -u > reports; cat reports >&2
[ $(wc -l < reports) = 1 ]; grep ' %[1]d agents$' reports`, replicas))
	ns.t.Logf("%d replicas are healthy after %v", replicas, time.Since(start).Round(time.Second))
}
