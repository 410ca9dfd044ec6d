//go:build linux && integration

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestKubelet runs the chart, the manifests and the real image through their life cycle, and
// examples/agent through that of a Deployment. The subtests share one node and the release name, so
// the agents of each need another host port.
func TestKubelet(t *testing.T) {
	n := startNode(t)
	for name, test := range map[string]func(*namespace){
		"runbooks":  testRunbooks,
		"reinstall": testReinstall,
		"replicas":  testReplicas,
		"scale":     testScale,
		"upgrade":   testUpgrade,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(n.namespace(t, name))
		})
	}
}

const applicationPod = `kubectl create -f - <<EOF
{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": {"terminationGracePeriodSeconds": 0, "containers": [{
  "name": "app", "image": "localhost/tools:1", "env": [
    {"name": "HOST_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}, {"name": "TOKEN", "value": "$(cat token)"}]}]}}
EOF
kubectl wait pod app --for condition=Ready --timeout 2m
kubectl exec -i app -- /busybox tee /ca.pem < ca.pem`

// expectAccess checks that an application can verify and use both documented addresses.
func (ns *namespace) expectAccess() {
	ns.t.Helper()
	for _, host := range []string{"$HOST_IP", "meshkv-client." + ns.name} {
		ns.await(`[ "$(kubectl exec app -- /busybox sh -c '/curl -fsS -m 10 --cacert /ca.pem -H "Authorization: Bearer $TOKEN" https://` + host + `:7951/v1/kv/config/a')" = kept ]`)
	}
}

func testRunbooks(ns *namespace) {
	ns.sh(ns.block(installBlock))
	ns.awaitHealthy()
	ns.write()
	ns.sh(applicationPod)
	ns.expectAccess()

	ns.sh(ns.block(filesBlock) + "\ntar -tzf meshkv-debug.tar.gz | grep meshkv-2/status.json")
	ns.sh("server del config/a; kubectl exec -i meshkv-0 -- /meshkv import config - < config.jsonl")
	ns.expectData()

	ns.sh(ns.block(rotateBlock))
	ns.sh(ns.block(replaceVolumeBlock))
	ns.awaitHealthy()
	ns.expectData()
	ns.expectAccess()

	// The namespace is lost. The application's access token works in the rebuilt cluster.
	ns.sh("server join-token --rotate; server backup - > meshkv.backup")
	ns.uninstall()
	ns.sh("kubectl delete pvc,secrets --all")
	ns.sh(ns.block(rebuildBlock))
	ns.awaitHealthy()
	ns.expectData()
	ns.expectAccess()

	// The CA is stolen.
	_, replaceSecrets, _ := strings.Cut(ns.block(rotateBlock), "done\n")
	ns.sh("server ca rotate\n" + replaceSecrets)
	for _, pods := range []string{"statefulset", "daemonset"} {
		ns.sh("kubectl rollout restart " + pods)
		ns.awaitHealthy()
	}
	ns.sh("server ca rotate --finish; server put config/b new")
	ns.await("agent get config/b; server wait --safe-to-stop")
}

func testReinstall(ns *namespace) {
	install := func() {
		ns.t.Helper()
		ns.sh("helm install meshkv $chart --set image=$image,agents.hostPort=8001")
		ns.awaitHealthy()
	}
	install()
	ns.write()
	ns.sh("server token web --read config")
	ns.stopsPromptly("kubectl delete pods -l app.kubernetes.io/name=meshkv")
	ns.awaitHealthy()
	ns.expectData()

	ns.uninstall()
	install()
	ns.expectData()

	ns.uninstall()
	ns.sh("kubectl delete pvc --all")
	install()
	ns.expectNoData()
	ns.write()

	// A new CA, and no Helm release: the rendered chart is applied twice, as by a GitOps tool.
	ns.uninstall()
	ns.sh("kubectl delete pvc,secrets --all\n" + createSecrets)
	const apply = "helm template meshkv $chart --set image=$image,agents.hostPort=8001 | kubectl apply -f -"
	ns.sh(apply)
	ns.awaitHealthy()
	ns.expectNoData()
	ns.sh("server ca export | cmp - ca/authority.pem")
	ns.upgradeKeepsState(apply + "; kubectl rollout restart daemonset")
	// Each of the four installations has left its directory.
	ns.expect("ls -d /var/lib/meshkv-agent/reinstall-*/security | wc -l", "4")
}

const createSecrets = `./meshkv ca init --out ca
kubectl create secret generic meshkv --from-file=authority.pem=ca/authority.pem
kubectl create secret generic meshkv-join --from-literal=token="$(cat ca/join-token)"`

// upgradeKeepsState checks that a script changes neither the Secrets nor the agent's directory.
func (ns *namespace) upgradeKeepsState(script string) {
	ns.t.Helper()
	const state = `kubectl get secrets meshkv meshkv-join -o 'jsonpath={..data}' | sha256sum
kubectl exec daemonset/meshkv-agent -- /meshkv service ls | grep -o marker`
	ns.sh("agent service register marker --port 80") // only the agent's directory stores it
	before := ns.sh(state)
	ns.sh(script)
	ns.awaitHealthy()
	ns.expect(state, before)
	ns.sh("agent service deregister marker")
}

func testScale(ns *namespace) {
	ns.sh("helm install meshkv $chart --set image=$image,servers.replicas=1,agents.enabled=false,agents.hostPort=8002 --wait")
	ns.write()
	ns.sh("helm upgrade meshkv $chart --reuse-values --set servers.replicas=3")
	ns.awaitPods(3)
	ns.await("kubectl rollout status statefulset --timeout 1m; server wait --safe-to-stop")

	// An agent with an empty directory waits for the servers, for longer than its liveness probe allows.
	ns.stopsPromptly("kubectl scale statefulset meshkv --replicas 0; kubectl wait pods -l app.kubernetes.io/component=server --for delete --timeout 3m")
	ns.sh("helm template meshkv $chart --set image=$image,agents.hostPort=8002 -s templates/agents.yaml | kubectl create -f -")
	const agent = "kubectl get pods -l app.kubernetes.io/component=agent -o 'jsonpath={..containerStatuses[0].started} {..containerStatuses[0].restartCount}'"
	ns.await(`[ "$(` + agent + `)" = "true 0" ]`)
	time.Sleep(70 * time.Second)
	ns.expect("kubectl get events --field-selector reason=Unhealthy -o 'jsonpath={..message}' | grep -c 'Liveness probe' || true", "0")

	// One of three servers cannot become ready, and no quorum depends on it.
	ns.sh("kubectl delete daemonset meshkv-agent --cascade=foreground; kubectl scale statefulset meshkv --replicas 1")
	ns.await("{ server status || true; } | grep 'not ready'")
	const ready = "kubectl get endpointslices -l kubernetes.io/service-name=meshkv-client -o 'jsonpath={..ready}'"
	ns.await(`[ -n "$(` + ready + `)" ]`) // a controller adds the endpoint some time after the pod has started
	ns.expect(ready, "false")
	ns.stopsPromptly("kubectl delete pod meshkv-0")

	// With two of three, the quorum depends on each, so the hook holds until its timeout.
	ns.sh("kubectl scale statefulset meshkv --replicas 2")
	ns.await("code=0; server get locks/a; server kubernetes-pre-stop meshkv-ready --timeout 8s || code=$?; [ $code = 124 ]")
	ns.sh("kubectl scale statefulset meshkv --replicas 3; server wait --safe-to-stop --timeout 3m")

	ns.sh(ns.block(scaleDownBlock))
	ns.awaitPods(1)
	ns.await("kubectl rollout status statefulset --timeout 1m; server get locks/a")
	upgrade, undo, _ := strings.Cut(ns.block(scaleUpBlock), "\n")
	ns.sh(upgrade)
	ns.await("if server doctor > report; then exit 1; fi; cat report >&2; grep -e 'decommission meshkv-2 --undo' report")
	ns.sh("kubectl rollout status statefulset --timeout 3m\n" + undo)
	ns.sh("helm upgrade meshkv $chart --reuse-values --set agents.enabled=true")
	ns.awaitHealthy()
	ns.expectData()
}

// testUpgrade is the only subtest whose agents use the host directory itself.
func testUpgrade(ns *namespace) {
	ns.sh(createSecrets + "\nhelm install meshkv previous/$chart --set image=$previous_image,agents.hostPort=8003")
	ns.awaitHealthy()
	ns.write()
	ns.upgradeKeepsState("helm upgrade meshkv $chart --reuse-values") // the new chart with the old image

	stop, acknowledged := make(chan struct{}), make(chan []string, 1)
	go func() { acknowledged <- ns.writeUntil(stop) }()
	func() {
		defer close(stop)
		ns.upgradeKeepsState("helm upgrade meshkv $chart --set image=$image,agents.hostPort=8003")
	}()
	keys, stored := <-acknowledged, ns.sh("server ls locks/")
	for _, key := range keys {
		if !strings.Contains(stored, key) {
			ns.t.Errorf("the acknowledged write of %s is lost", key)
		}
	}
	if len(keys) == 0 {
		ns.t.Error("no write succeeded during the upgrade")
	}
	ns.expectData()

	// The previous release's manifests take over the data, and are upgraded too.
	ns.uninstall()
	apply := func(dir, image string) string {
		return fmt.Sprintf("for f in %s/*; do sed 's|image: meshkv|image: %s|; s|hostPort: 7951|hostPort: 8003|' $f | kubectl apply -f -; done", dir, image)
	}
	ns.sh(apply("previous/packaging/kubernetes", previousImage))
	ns.awaitHealthy()
	ns.upgradeKeepsState(apply("packaging/kubernetes", image))
	ns.expect("find /var/lib/meshkv-agent -maxdepth 1 -name 'upgrade-*'", "")
	ns.expectData()
}

// writeUntil writes to the strong keyspace through each server in turn, and returns the
// keys of the writes that succeeded.
func (ns *namespace) writeUntil(stop <-chan struct{}) (keys []string) {
	for i := 0; ; i++ {
		key := fmt.Sprintf("write-%04d", i)
		if _, err := ns.try(fmt.Sprintf("kubectl exec meshkv-%d -- /meshkv put locks/%s value", i%3, key)); err == nil {
			keys = append(keys, key)
		}
		select {
		case <-stop:
			return keys
		case <-time.After(2 * time.Second):
		}
	}
}
