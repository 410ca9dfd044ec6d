package machine

import (
	"bytes"
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

func TestErase(t *testing.T) {
	r := newReplicaPair(t)
	r.mustFail(&Erase{Key: "k"}, ErrLevel)
	r.must(&Raise{FenceLevel})
	put := func(key, value string) *Txn {
		return &Txn{Then: []Op{&Put{Key: key, Value: []byte(value), Prev: true}}}
	}
	now := Time{1000, 0}
	request := func(client string, b Body) Command {
		return Command{Time: now, Request: Request{Client: client, Number: 1}, Body: b}
	}
	r.at(now, put("other", "old"))
	r.at(now, put("k", "secret"))
	unrelated := request("a", put("other", "new"))
	reads := request("b", run(program.Step{Op: program.OpGet, Key: "k"}))
	replaces := request("c", put("k", "new"))
	for _, c := range []Command{unrelated, reads, replaces} {
		r.command(c)
	}

	target := r.m.View().ErasureTarget("k")
	wantErr(t, r.at(now, &Erase{"k", target + 1}).Err, ErrFutureRevision)
	wantErr(t, r.at(now, &Erase{"k", target}).Err, nil)
	wantErr(t, r.at(now, &Compact{target}).Err, nil)
	r.restoreTwin()
	r.checkEqual()
	var snapshot bytes.Buffer
	if err := r.m.View().Snapshot(&snapshot); err != nil || bytes.Contains(snapshot.Bytes(), []byte("secret")) {
		t.Errorf("the snapshot has the erased value, or failed: %v", err)
	}
	wantErr(t, r.command(reads).Err, ErrRequestForgotten)
	wantErr(t, r.command(replaces).Err, ErrRequestForgotten)
	if !r.command(unrelated).Duplicate {
		t.Error("a result without the erased value was discarded")
	}
	if got := r.m.View().ErasureTarget("k"); got != target || string(r.m.View().Get("k").Value) != "new" {
		t.Errorf("got the target %d after %d, or the current value has changed", got, target)
	}
}
