package scenario

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

// AttemptTimeMax is how long one attempt may take.
const AttemptTimeMax = 30 * time.Second

// Attempt is one line of the file that --attempts names; see broker/tests/clients/README.md.
type Attempt struct {
	Topic string
	Group string
	// Settings have librdkafka's names.
	Settings map[string]string
}

// TLS is the attempt's trust store, and its certificate if it has one.
func (a Attempt) TLS() *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(read(a.Settings["ssl.ca.location"]))
	if path := a.Settings["ssl.certificate.location"]; path != "" {
		pair, err := tls.LoadX509KeyPair(path, a.Settings["ssl.key.location"])
		if err != nil {
			log.Fatal(err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}

// PlayAttempts makes the attempts of a file. `name` is what the client calls an error.
func PlayAttempts(
	path string,
	produce func(Attempt) error,
	consume func(Attempt) ([]byte, error),
	name func(error) string,
) {
	for line := range strings.Lines(string(read(path))) {
		words := strings.Split(strings.TrimSpace(line), "\t")
		attempt := Attempt{words[1], words[2], map[string]string{}}
		for setting := range strings.Lines(string(read(words[3]))) {
			key, value, _ := strings.Cut(strings.TrimSpace(setting), "=")
			attempt.Settings[key] = value
		}
		outcome, err := "written", error(nil)
		if words[0] == "produce" {
			err = produce(attempt)
		} else {
			var value []byte
			value, err = consume(attempt)
			outcome = "read " + string(value)
		}
		if err != nil {
			outcome = name(err)
		}
		fmt.Println("outcome:", outcome)
	}
}

func read(path string) []byte {
	bytes, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	return bytes
}
