//go:build linux && integration

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// The code blocks in the manual's section on Kubernetes.
const (
	installBlock = iota
	filesBlock
	rebuildBlock
	replaceVolumeBlock
	rotateBlock
	scaleDownBlock
	scaleUpBlock
)

// A namespace is an operator's shell, whose kubectl and helm use one Kubernetes namespace. Its
// directory looks like a checkout.
type namespace struct {
	t         *testing.T
	node      *node
	name, dir string
}

// shellPrelude defines the abbreviations that the tests' scripts use.
const shellPrelude = `chart=./packaging/helm/meshkv image=` + image + ` previous_image=` + previousImage + `
server() { kubectl exec meshkv-0 -- /meshkv "$@"; }
agent() { kubectl exec daemonset/meshkv-agent -- /meshkv "$@"; }
`

func (n *node) namespace(t *testing.T, name string) *namespace {
	ns := &namespace{t, n, name, t.TempDir()}
	ns.sh(fmt.Sprintf(`ln -s %[1]s/packaging %[2]s/previous .; ln -s %[3]s meshkv; cp %[2]s/kubeconfig .
kubectl config set-context --current --namespace %[4]s; kubectl create namespace %[4]s`, n.checkout, n.dir, n.binary, name))
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := ns.try(`set +e; kubectl get pods,pvc -o wide; kubectl get events --field-selector type=Warning | tail -15
for pod in $(kubectl get pods -o name); do echo "--- $pod"; kubectl logs --tail 20 $pod; done 2>&1; server doctor 2>&1; true`)
			t.Log(out)
		}
		ns.sh("kubectl delete deployments,statefulsets,daemonsets,jobs,pods --all --wait=false")
	})
	return ns
}

// try runs a script, and returns its stdout.
func (ns *namespace) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout) // it also runs during the cleanup
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", shellPrelude+script)
	cmd.Dir, cmd.WaitDelay = ns.dir, time.Second
	cmd.Env = append(os.Environ(), "HOME="+ns.node.dir, "KUBECONFIG="+filepath.Join(ns.dir, "kubeconfig"))
	return agents.Output(cmd)
}

func (ns *namespace) sh(script string) string {
	ns.t.Helper()
	out, err := ns.try(script)
	if err != nil {
		ns.t.Fatalf("%s\n%v", script, err)
	}
	return out
}

func (ns *namespace) expect(script, want string) {
	ns.t.Helper()
	if got := ns.sh(script); got != want {
		ns.t.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

// await runs a script until it succeeds.
func (ns *namespace) await(script string) {
	ns.t.Helper()
	check(ns.t, agents.Await(ns.t.Context(), roundTimeout, script, func(context.Context) error {
		_, err := ns.try(script)
		if err != nil {
			time.Sleep(3 * time.Second) // kubectl is expensive
		}
		return err
	}))
}

// block returns a code block of the manual: the installation, followed by the operations.
func (ns *namespace) block(i int) string {
	blocks := manual.Blocks(ns.t, filepath.Join(ns.node.checkout, "docs/guide/kubernetes.md"), "")
	for _, heading := range []string{"Back up, restore and debug", "Rotate the CA", "Change the number of servers"} {
		blocks = append(blocks, manual.Blocks(ns.t, filepath.Join(ns.node.checkout, "docs/reference/kubernetes.md"), heading)...)
	}
	return blocks[i]
}

// awaitPods waits until the release has this many pods, all of them ready and up to date.
func (ns *namespace) awaitPods(count int) {
	ns.t.Helper()
	ns.await(fmt.Sprintf(`kubectl get pods -l app.kubernetes.io/name=meshkv --no-headers > pods; cat pods >&2
[ $(wc -l < pods) = %[1]d ]; [ $(grep -c '1/1 *Running' pods || true) = %[1]d ]`, count))
}

// awaitHealthy waits for three servers that tolerate a failure, and an agent.
func (ns *namespace) awaitHealthy() {
	ns.t.Helper()
	ns.await("kubectl rollout status statefulset,daemonset --timeout 1m")
	ns.awaitPods(4)
	ns.sh("server wait --safe-to-stop --timeout 3m")
}

// stopsPromptly runs a script that deletes pods, which must not wait for the preStop hook's timeout.
func (ns *namespace) stopsPromptly(script string) {
	ns.t.Helper()
	start := time.Now()
	if ns.sh(script); time.Since(start) >= 2*time.Minute {
		ns.t.Errorf("%s took %v", script, time.Since(start))
	}
}

func (ns *namespace) uninstall() {
	ns.t.Helper()
	ns.stopsPromptly("helm uninstall meshkv; kubectl wait pods -l app.kubernetes.io/name=meshkv --for delete --timeout 3m")
}

// write stores a key in an eventual and in a strong keyspace.
func (ns *namespace) write() {
	ns.t.Helper()
	ns.await("server keyspace create locks --mode strong")
	ns.sh("server put locks/a kept --timeout 1m; server put config/a kept; server wait --synced config --timeout 1m")
}

func (ns *namespace) expectData() {
	ns.t.Helper()
	ns.await(`[ "$(agent get config/a) $(server get locks/a)" = "kept kept" ]`)
}

func (ns *namespace) expectNoData() {
	ns.t.Helper()
	if got := ns.sh("agent keyspace ls; server keyspace ls; server token"); regexp.MustCompile(`\b(config|locks|web)\b`).MatchString(got) {
		ns.t.Fatalf("the new cluster has data of another:\n%s", got)
	}
}
