// The notice above every page while this node does not answer, or has no quorum.

import { command, h } from "./dom.js";
import { linkTo } from "./link.js";
import { timeText } from "./records.js";
import { runbookLink } from "./runbook.js";

/**
 * The address of another node's console, which nodes do not report. If the browser reaches this node directly, the other console
 * is assumed to be as many ports away from its client address as this one.
 */
function consoleOf(node, own) {
  const [there, here] = [node, own].map((it) => it && `${location.protocol}//${it.client}`);
  if (!location.port || !URL.canParse(there) || !URL.canParse(here) || new URL(here).hostname !== location.hostname) return undefined;
  const url = new URL(location.hash, there);
  url.port = Number(url.port) + Number(location.port) - Number(new URL(here).port);
  return url.href;
}

function otherNodes({ nodes, asked }) {
  const others = nodes.filter(({ id }) => id !== asked);
  const item = (node) => {
    const href = consoleOf(node, nodes.find(({ id }) => id === asked));
    const words = `Node ${node.id} at ${node.client}${node.region && `, in ${node.region}`}`;
    return h("li", {}, href ? h("a", { href }, words) : words);
  };
  // The console has TLS if the client address has.
  const endpoints = others.map(({ client }) => `${location.protocol}//${client}`).join(",");
  return others.length > 0 && [
    h("p", {}, "Open the console of another node:"),
    h("ul", {}, others.map(item)),
    h("p", {}, "Or ask the other nodes with ", command(`quorate cluster status --endpoint '${endpoints}'`)),
  ];
}

/** The notice for a state of the `Watcher`, if there is one. The pages of the cluster name a lost quorum themselves. */
export function outageNotice({ look, error, answeredAt }, isOfCluster) {
  if (error) {
    return h(
      "div",
      { class: "notice bad" },
      h("p", {}, h("strong", {}, `This node has not answered since ${timeText(answeredAt)}.`), " No data below is current."),
      h("p", {}, `The console keeps trying. The last error: ${error.message}. `, h("a", { href: runbookLink("#a-node-is-down") }, "Runbook")),
      look && otherNodes(look),
    );
  }
  return look?.lacksQuorum && !isOfCluster && h(
    "div",
    { class: "notice bad" },
    h("p", {}, h("strong", {}, "This node reaches no quorum."), " Queries fail, and earlier answers may be out of date. ", h("a", { href: linkTo("cluster") }, "See the problems")),
  );
}
