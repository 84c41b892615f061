// A name server within the driver. It has the addresses that scenarios set, and never answers a query for a TXT record.
package main

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"

	"golang.org/x/net/dns/dnsmessage"
)

// addresses has a []string for each name, which ends with a dot.
var addresses sync.Map

func useOwnNameServer() {
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go serveNames(far)
		return near, nil
	}
}

// serveNames speaks DNS as over TCP: each message follows its length.
func serveNames(connection net.Conn) {
	defer connection.Close()
	for {
		var length uint16
		if binary.Read(connection, binary.BigEndian, &length) != nil {
			return
		}
		var message dnsmessage.Message
		query := make([]byte, length)
		if _, err := io.ReadFull(connection, query); err != nil || message.Unpack(query) != nil {
			return
		}
		question := message.Questions[0]
		if question.Type == dnsmessage.TypeTXT {
			continue
		}
		message.Response, message.Authoritative = true, true
		if known, isKnown := addresses.Load(question.Name.String()); isKnown && question.Type == dnsmessage.TypeA {
			for _, address := range known.([]string) {
				message.Answers = append(message.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
					Body:   &dnsmessage.AResource{A: netip.MustParseAddr(address).As4()},
				})
			}
		}
		answer, err := message.Pack()
		if err != nil {
			return
		}
		connection.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
	}
}
