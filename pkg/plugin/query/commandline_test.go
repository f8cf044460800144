package query

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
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
	const others = "--as-uid=1 --certificate-authority=/ca --client-certificate=/crt --client-key=/key --cluster=c " +
		"--disable-compression=true --insecure-skip-tls-verify=true --proxy-url=http://proxy --server=https://host " +
		"--tls-server-name=name --user=u"
	for _, tc := range []struct{ flags, command, want string }{
		{"--wait=1s", "kubectl get pv", "kubectl get pv"},
		{all, "kubectl get pv", "kubectl get pv " + all},
		{all, "kubectl csi-provisioner status", "kubectl csi-provisioner status " + all},
		{"--context=a;b", "kubectl get pv", "kubectl get pv --context='a;b'"},
		{"--master=https://me:secret@host?token=secret", "kubectl get pv", "kubectl get pv --server=https://host"},
		{"--master=me:secret@host:1", "kubectl csi-provisioner status", "kubectl csi-provisioner status --master=host:1"},
		{others, "kubectl get pv", "kubectl get pv " + others},
		{others, "kubectl csi-provisioner status", "kubectl csi-provisioner status " + others},
		{"--insecure-skip-tls-verify=false --token=", "kubectl get pv", "kubectl get pv"},
		{"--token=secret --server=https://host", "kubectl get pv", "kubectl get pv --server=https://host --token=YOUR_TOKEN"},
		{"--username=me --password=secret", "kubectl get pv", "kubectl get pv --password=YOUR_PASSWORD --username=me"},
		{"--server=https://me:se@cret@host/a?secret", "kubectl get pv", "kubectl get pv --server=https://host/a"},
		{"--proxy-url=socks5://me:secret@proxy:1", "kubectl get pv", "kubectl get pv --proxy-url=socks5://proxy:1"},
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

func TestNoFormatRepeatsACredential(t *testing.T) {
	t.Parallel()
	a := advice{Sentence: "Run " + hint.Plugin("status") + ".", Next: CommandLineOf(hint.Spell(hint.PluginName + " status"))}
	for _, format := range []string{OutputTable, OutputJSON, OutputYAML} {
		o := withFlags(t, "--token=secret", "--password=secret", "--server=me:secret@host", "--proxy-url=http://secret@proxy", "-o", format)
		if text, err := o.format(a, 0); err != nil || strings.Contains(text, "secret") || !strings.Contains(text, "--server=host") {
			t.Errorf("%s: got %v:\n%s", format, err, text)
		}
	}
}

// A new flag of client-go would be repeated in suggested commands, even if its value is a secret.
func TestEachFlagOfClientGoHasBeenConsidered(t *testing.T) {
	t.Parallel()
	var names []string
	for _, flag := range withFlags(t).overrideFlags {
		names = append(names, flag.Name)
	}
	const want = "as-uid certificate-authority client-certificate client-key cluster disable-compression " +
		"insecure-skip-tls-verify password proxy-url server tls-server-name token user username"
	if got := strings.Join(names, " "); got != want {
		t.Errorf("got %s: see whether repeatableValue must hide a new one", got)
	}
}

func TestSidecarsOptionsKeepTheCallersConnection(t *testing.T) {
	t.Parallel()
	caller := withFlags(t, "--server=https://host", "--token=t")
	args := []string{"--master=https://other", "--kubeconfig=/sidecar"}
	sidecar, err := caller.OfArguments(args, options.Environment{}, func(string) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	caller.AdoptCluster(args)

	for _, o := range []*options.Options{caller.Options, sidecar.Options} {
		if config, err := cluster.RESTConfig(t.Context(), o.Address()); err != nil || config.Host != "https://host" || config.BearerToken != "t" {
			t.Errorf("got %v, %v", config, err)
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
