package artifact

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestDockerIsAskedForBuildKit(t *testing.T) {
	t.Parallel()
	script := filepath.Join(root(t), "hack", "image.sh")
	read(t, script) // Go's test cache doesn't see the files that a child process reads.
	path := filepath.Join(root(t), "test", "artifact", "testdata") + ":" + os.Getenv("PATH")

	for name, tc := range map[string]struct {
		failing    string
		wantCode   int
		wantAdvice bool
	}{
		"buildx is installed":  {},
		"BuildKit is built in": {failing: "buildx"},
		"BuildKit is missing":  {failing: "buildx build", wantCode: 1, wantAdvice: true},
		"another failure":      {failing: "build", wantCode: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			command := exec.CommandContext(t.Context(), script, "image:test", "test")
			command.Env = append(os.Environ(), "PATH="+path, "FAILING="+tc.failing, "DOCKER_BUILDKIT=0")

			out, err := command.CombinedOutput()
			if command.ProcessState.ExitCode() != tc.wantCode {
				t.Errorf("want exit code %d, got %v:\n%s", tc.wantCode, err, out)
			}
			if !strings.Contains(string(out), "DOCKER_BUILDKIT=1 docker build --tag image:test") {
				t.Errorf("BuildKit was not requested:\n%s", out)
			}
			if got := strings.Contains(string(out), "docker-buildx"); got != tc.wantAdvice {
				t.Errorf("advice to install buildx: want %t, got:\n%s", tc.wantAdvice, out)
			}
		})
	}
}
