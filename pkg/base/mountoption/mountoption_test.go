package mountoption

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestWithoutPasswords(t *testing.T) {
	for option, want := range map[string]string{
		"pass=x":                       "pass=",
		"passwd=x":                     "passwd=",
		"password=x":                   "password=",
		"password2=x":                  "password2=",
		"secret=QUJD==":                "secret=",
		"token=x":                      "token=",
		"PassWord=x":                   "PassWord=",
		"--sas-token=x":                "--sas-token=",
		"username=u,password=x,vers=3": "username=u,password=",
		"secret=x,password=y":          "secret=",
		"username=İ\xff,password=x":    "username=İ\xff,password=",
		"password=":                    "password=",
		"secretfile=/etc/key":          "secretfile=/etc/key",
		"username=password":            "username=password",
		"=":                            "=",
		"":                             "",
	} {
		options := []string{"noatime", option}
		if diff := cmp.Diff([]string{"noatime", want}, WithoutPasswords(options)); diff != "" {
			t.Errorf("%q (-want +got):\n%s", option, diff)
		}
		if options[1] != option {
			t.Errorf("%q was modified", option)
		}
	}
}

func TestWithPasswords(t *testing.T) {
	type list = []string
	for name, tc := range map[string]struct{ options, current, want list }{
		"the same class":   {list{"ro", "user=u,pass="}, list{"ro", "user=u,pass=a"}, list{"ro", "user=u,pass=a"}},
		"other options":    {list{"ro", "pass="}, list{"pass=a", "rw"}, list{"ro", "pass=a"}},
		"a whole entry":    {list{"pass=a"}, list{"pass=b"}, list{"pass=a"}},
		"another user":     {list{"user=u,pass="}, list{"user=v,pass=a"}, list{"user=u,pass="}},
		"another key":      {list{"password="}, list{"password2=a"}, list{"password="}},
		"no class":         {list{"pass=a", "token="}, nil, list{"pass=a", "token="}},
		"equal beginnings": {list{"pass=", "pass="}, list{"pass=a", "pass=b"}, list{"pass=a", "pass=b"}},
	} {
		if diff := cmp.Diff(tc.want, WithPasswords(tc.options, tc.current)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestOrdinaryOptionsAreNotCopied(t *testing.T) {
	options := []string{"noatime", "vers=4.1,hard"}
	allocations := testing.AllocsPerRun(10, func() {
		if !slices.Equal(WithPasswords(WithoutPasswords(options), options), options) {
			t.Error("the options have changed")
		}
	})
	if allocations != 0 {
		t.Errorf("%v allocations, want none", allocations)
	}
}
