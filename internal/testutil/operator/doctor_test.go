package operator

import (
	"encoding/json"
	"testing"
)

func TestCheckDoctor(t *testing.T) {
	// Doctor runs at c, which is cut off from a and b.
	situation := Situation{Running: []string{"a", "b", "c"}, Servers: []string{"a", "b", "c"}, Healthy: []string{"a", "b"}, Intact: true, Degraded: "c is cut off"}
	const gone = `"code":"gone","nodes":["a"],"seen_by":["c"],`
	for finding, want := range map[string]Rule{
		``: FalseHealth,
		gone + `"problem":"a does not answer","remedy":"check from the other side. If it is gone permanently: meshkv force-leave a"`: "",
		gone + `"problem":"a does not answer","remedy":"start it. If it is gone permanently: meshkv force-leave a"`:                  UnsafeAdvice,
		gone + `"problem":"a does not answer","remedy":"check from the other side, and run 'meshkv recover'"`:                        UnsafeAdvice,
		gone + `"problem":"a does not answer any other node"`:                                                                        FalseClaim,
		gone + `"remedy":"run 'meshkv decommission a --undo'"`:                                                                       "",
		gone + `"remedy":"run 'meshkv decommission a'"`:                                                                              UnsafeAdvice,
		gone + `"remedy":"if it is lost permanently, run 'meshkv decommission a'"`:                                                   "",
		`"code":"majority","seen_by":["c"],"remedy":"if a is lost permanently, run 'meshkv decommission a'"`:                         UnsafeAdvice,
		gone + `"problem":"a was stopped"`:                                                                                           FalseClaim,
		`"code":"gone","nodes":["a"],"problem":"a does not answer"`:                                                                  FalseClaim,
		`"code":"firewall","nodes":["a","b"],"seen_by":["a"]`:                                                                        FalseClaim,
		`"code":"majority","seen_by":["c"],"problem":"the quorum is lost"`:                                                           FalseClaim,
		`"code":"majority","seen_by":["c"],"problem":"c reaches no quorum"`:                                                          "",
	} {
		text := `{"well":true}`
		if finding != "" {
			text = `{"nodes":[{"name":"c","asked":true}],"findings":[{` + finding + `}]}`
		}
		var report DoctorReport
		if err := json.Unmarshal([]byte(text), &report); err != nil {
			t.Fatal(err)
		}
		if got := CheckDoctor(report, situation); (got == nil) != (want == "") || got != nil && got.Rule != want {
			t.Errorf("%s: got %v, want %q", finding, got, want)
		}
	}
}
