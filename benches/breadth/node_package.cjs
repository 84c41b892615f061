// Makes the calls of one row of `packages.py` with the Node.js package, and prints the number of results.
// Usage: node_package.cjs ENDPOINTS KEY OPERATION COUNT
const { Client, matching, touch } = require('quorate-client');

const [endpoints, key, operation, count] = process.argv.slice(2);
const client = new Client({ endpoints, key, timeoutMs: 100_000 });
const numbers = (length) => Array.from({ length }, (_, number) => number);
const operations = {
  async *check() {
    for (const number of numbers(count)) if (await client.check(`doc:d${number}`, 'view', 'user:ann')) yield;
  },
  bulk: async () => (await client.checkMany(numbers(count).map((it) => [`doc:d${it}`, 'view', 'user:ann']))).filter(Boolean),
  async *write() {
    for (const n of numbers(count)) yield client.write(numbers(100).map((i) => touch(`doc:js${n}x${i}`, 'viewer', 'user:bo')));
  },
  resources: () => client.lookupResources('doc', 'view', 'user:ann'),
  subjects: () => client.lookupSubjects('doc:all', 'view', 'user'),
  read: () => client.relationships(matching({ resourceType: 'doc', relation: 'parent' })),
};

(async () => {
  let results = 0;
  for await (const _ of await operations[operation]()) results++;
  console.log(results);
  process.exit(0);
})();
