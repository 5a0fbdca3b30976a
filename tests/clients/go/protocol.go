// The commands and events of all Go drivers.

package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

type command struct {
	ID          uint64   `json:"id"`
	Do          string   `json:"do"`
	Host        string   `json:"host"`
	Port        uint64   `json:"port"`
	Instance    string   `json:"instance"`
	Name        string   `json:"name"`
	DataID      string   `json:"dataId"`
	Values      []string `json:"values"`
	Servers     string   `json:"servers"`
	Refresh     bool     `json:"refresh"`
	TimeoutMs   uint64   `json:"timeoutMs"`
	HealthyOnly bool     `json:"healthyOnly"`
	configFields
}

type event struct {
	Event   string              `json:"event"`
	At      int64               `json:"at"`
	ID      *uint64             `json:"id,omitempty"`
	Message string              `json:"message,omitempty"`
	Name    string              `json:"name"`
	Zones   map[string][]string `json:"zones"`
	Value   string              `json:"value,omitempty"`
}

// The fields that only the config commands have.
type configFields struct {
	User     string `json:"user"`
	Password string `json:"password"`
	Value    string `json:"value"`
	CasMd5   string `json:"casMd5"`
}

var saying sync.Mutex

func now() int64 {
	const monotonic = 1
	var time syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&time)), 0)
	return time.Nano()
}

func say(event event) {
	if event.At == 0 {
		event.At = now()
	}
	line, err := json.Marshal(event)
	if err != nil {
		panic(err)
	}
	saying.Lock()
	defer saying.Unlock()
	fmt.Println(string(line))
}

// Performs commands until standard input closes.
func serve(perform func(*command) error) {
	say(event{Event: "ready"})
	commands := bufio.NewScanner(os.Stdin)
	for commands.Scan() {
		var command command
		at := now()
		err := json.Unmarshal(commands.Bytes(), &command)
		if err == nil {
			err = perform(&command)
		}
		answer := event{Event: "done", At: at, ID: &command.ID}
		if err != nil {
			answer.Event, answer.Message = "failed", err.Error()
		}
		say(answer)
	}
}

func taken(isTaken bool, err error) error {
	if err == nil && !isTaken {
		return fmt.Errorf("the server did not take it")
	}
	return err
}
