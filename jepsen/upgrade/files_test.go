//go:build linux && integration

package upgrade

import (
	"os"
	"os/exec"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// filesScript uses "meshkv files" of version 0.5 ($OLD) and of this version ($NEW) on one directory.
const filesScript = `
await() { for _ in $(seq 600); do eval "$1" && return; sleep 0.1; done; false; }
hosts() { await "[ \$($OLD files status deploy/site -o json | grep -c '\"ok\"') = $1 ]"; }
all() { for dir in old links copies; do [ "$(cat $dir/link)" = "$1" ]; done; }
private() { [ "$(stat -c %a "$1")" = 600 ]; }
umask 022
mkdir src copies
echo 0 >src/key; chmod 600 src/key; cp -p src/key copies; ln -s key src/link; echo same >src/other

$OLD files sync deploy/site old --host old & old=$!
$NEW files sync deploy/site links --host links & links=$!
$NEW files sync deploy/site copies --host copies --copy & copies=$!
trap 'kill $old $links $copies; wait' EXIT
hosts 3
$OLD service register web --check-tcp "${MESHKV_ADDR#http://}" --check-interval 1s
staged='--stages 1,100% --service web --healthy-for 1s'

echo 1 >src/key; $OLD files push src deploy/site $staged; all 1; private copies/key
echo 2 >src/key; $NEW files push src deploy/site $staged --min-hosts 3; all 2; [ -L copies/link ]; hosts 3
$OLD files history deploy/site

# The old pusher's garbage collection reads every index, and reports it if it cannot.
echo 3 >src/key; $OLD files push src deploy/site 2>notes; all 3; private copies/key; private copies/link
if grep 'not deleted' notes; then false; fi
$OLD files rollback deploy/site; all 2; private copies/key
$NEW files rollback deploy/site; all 3

ln -s missing src/dangling
if $NEW files push src deploy/site; then false; fi
rm src/dangling
echo hunter2 >src/.env; $OLD files push src deploy/site
$NEW files erase deploy/site .env
if grep -r hunter2 old links copies state; then false; fi

# The old host changes over to ordinary files, and back to its version.
rm src/.env; $NEW files push src deploy/site
kill $old; wait $old
$NEW files sync deploy/site old --host old --once --copy; private old/key; [ -L old/link ]; [ ! -e old/.meshkv ]
chmod 700 old
$NEW files sync deploy/site old --host old --once
$OLD files sync deploy/site old --host old & old=$!
hosts 3
echo 4 >src/key; $NEW files push src deploy/site; all 4
`

func TestFilesAcrossVersions(t *testing.T) {
	t.Parallel()
	before, now := released[released050].Path(t), current.Path(t)
	for name, binary := range map[string]string{"old node": before, "new node": now} {
		t.Run(name, func(t *testing.T) {
			c := agents.NewForTest(t, agents.Options{Binary: binary, Agents: 1})
			must(t, c.Start(t.Context()))
			cmd := exec.CommandContext(t.Context(), "/bin/sh", "-exc", filesScript)
			cmd.Dir = t.TempDir()
			cmd.Env = append(os.Environ(), "OLD="+before, "NEW="+now, "MESHKV_ADDR="+c.Agents[0].Addr(), "MESHKV_COPY_STATE="+cmd.Dir+"/state")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v:\n%s", err, out)
			}
		})
	}
}
