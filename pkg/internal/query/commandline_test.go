package query

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

func withFlags(t *testing.T, args ...string) *Base {
	t.Helper()
	o := NewBase(options.New(options.Environment{}), time.Minute, "test", "", "")
	o.AddShared()
	o.AddFlags(o.Own)
	if err := o.Own.Parse(args); err != nil {
		t.Fatal(err)
	}
	return &o
}

func TestCommandsCarryTheConnectionFlags(t *testing.T) {
	t.Parallel()
	const all = "--kubeconfig=/k --context=c --as=u --as-group=a,b --as-group=c --request-timeout=5s"
	for _, tc := range []struct{ flags, command, want string }{
		{"--wait=1s", "kubectl get pv", "kubectl get pv"},
		{all, "kubectl get pv", "kubectl get pv " + all},
		{all, "kubectl csi-provisioner status", "kubectl csi-provisioner status " + all},
		{"--context=a;b", "kubectl get pv", "kubectl get pv --context='a;b'"},
		{"--master=https://me:secret@host?token=secret", "kubectl get pv", "kubectl get pv --server=https://host"},
		{"--master=me:secret@host:1", "kubectl csi-provisioner status", "kubectl csi-provisioner status --master=host:1"},
		{"--as=u", "kubectl get pv >> file", "kubectl get pv --as=u >> file"},
		{"--as=u", "kubectl get ns a || kubectl create ns a", "kubectl get ns a --as=u || kubectl create ns a --as=u"},
		{"--as=u", `echo 'a'\''| kubectl b' | kubectl create -f -`, `echo 'a'\''| kubectl b' | kubectl create -f - --as=u`},
	} {
		if got := withFlags(t, strings.Fields(tc.flags)...).NewPage().complete(tc.command); got != tc.want {
			t.Errorf("with %s: got %s, want %s", tc.flags, got, tc.want)
		}
	}
}

type advice struct {
	Sentence string
	Next     CommandLine
	Others   []string
}

func (a advice) WriteTable(p *Page, _ bool) {
	p.Textf("%s", a.Sentence)
	p.Table("", []string{"CAUSE"}, [][]string{{a.Sentence}})
	p.Linef("%s", p.Command(a.Next))
}

func TestEveryFormatCarriesTheConnectionFlags(t *testing.T) {
	t.Parallel()
	a := advice{"Run " + hint.Plugin("status") + ".", CommandLineOf(hint.Spell(hint.PluginName + " status")), []string{"kubectl is missing", "/path", "a `word`", `"\/`}}
	for format, want := range map[string]int{OutputTable: 3, OutputJSON: 2, OutputYAML: 2} {
		o := withFlags(t, "--context=a;  b", "-o", format)
		o.Program = "./plugin"
		text, err := o.format(a, 0)
		if err != nil || strings.Count(text, " status --context='a;  b'") != want || strings.Count(text, "--context") != want {
			t.Errorf("%s: want the flag in %d commands, got %v:\n%s", format, want, err, text)
		}
		if format != OutputJSON {
			continue
		}
		var got advice
		if err := json.Unmarshal([]byte(text), &got); err != nil || got.Next != "./plugin status --context='a;  b'" || !slices.Equal(got.Others, a.Others) {
			t.Errorf("got %+v, %v", got, err)
		}
	}
}

func TestGroupsAndTimeoutReachTheAPIServer(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(append(r.Header.Values("Impersonate-Group"), r.Header.Get("Impersonate-User"), r.FormValue("timeout")))
	}))
	defer server.Close()
	o := withFlags(t, "--master="+server.URL, "--as=u", "--as-group=a,b", "--as-group=c", "--request-timeout=90")
	clients, err := ReadOnlyClients(t.Context(), o.Options)
	if err != nil {
		t.Fatal(err)
	}
	got, err := clients.Caches.CoreV1().RESTClient().Get().Resource("pods").DoRaw(t.Context())
	if want := `["a,b","c","u","1m30s"]` + "\n"; err != nil || string(got) != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
	o.Connection.As = ""
	if _, err := ReadOnlyClients(t.Context(), o.Options); err == nil || !strings.Contains(err.Error(), "add --as") {
		t.Errorf("groups without a user: %v", err)
	}
}
