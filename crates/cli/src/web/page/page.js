// The cluster page. Text from the cluster enters the document only as text nodes.
'use strict';

const SAMPLES = 60; // per sparkline
const STALE_MS = 6000;
const DENSE_FROM = 10; // members
const MATRIX_LIMIT = 100; // members
const TONES = {
  agreed: 'good', incomplete: 'warn', split: 'bad', no_members: 'bad',
  ok: 'good', slow: 'warn', not_ready: 'warn', isolated: 'bad', no_response: 'bad',
  join: 'good', leave: 'plain', removal: 'bad', merge: 'warn',
};

const $ = id => document.getElementById(id);
const token = () => new URLSearchParams(location.hash.slice(1)).get('token');
let snapshot = null;
let updatedAt = Date.now();
let selected = null;
let stream = null;
let samples = new Map();

// Shows control and bidirectional characters, so that a name cannot disguise itself.
const printable = text => String(text).replace(/[\p{Cc}\p{Cf}]/gu, c => `\\u{${c.codePointAt(0).toString(16)}}`);

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  const present = children.flat(Infinity).filter(child => child !== null && child !== undefined && child !== false);
  node.append(...present.map(child => (child instanceof Node ? child : printable(child))));
  return node;
}
const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);
const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

// Updates the children in place, which preserves focus, selections and clicks in progress.
function patch(parent, wanted) {
  wanted.forEach((next, i) => {
    const node = parent.childNodes[i];
    if (!node) parent.append(next);
    else if (node.nodeName !== next.nodeName) node.replaceWith(next);
    else if (node.nodeType === Node.TEXT_NODE) { if (node.data !== next.data) node.data = next.data; }
    else {
      for (const name of node.getAttributeNames()) if (!next.hasAttribute(name)) node.removeAttribute(name);
      for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
      patch(node, [...next.childNodes]);
    }
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}
const show = (id, ...children) => patch($(id), [...html('div', {}, children).childNodes]);

function scaled(value, units) {
  if (value === null || value === undefined) return '–';
  let i = 0;
  for (; value >= 999.5 && i < units.length - 1; i++) value /= 1000;
  return `${i > 0 && value < 10 ? value.toFixed(1) : Math.round(value)}${units[i]}`;
}
const count = value => scaled(value, ['', ' k', ' M', ' G']);
const bytes = value => scaled(value, [' B', ' kB', ' MB', ' GB', ' TB']);
const plural = (n, noun) => `${n} ${noun}${n === 1 ? '' : 's'}`;
const clock = ts => html('time', { title: ts }, new Date(ts).toLocaleTimeString([], { hour12: false }));
const badge = (kind, text) => html('span', { class: `badge ${TONES[kind]}` }, text);
const clip = text => html('span', { class: 'clip', title: printable(text) }, text);
const names = indices => indices.map(i => snapshot.members[i].name).join(', ');
const version = member => (member.kind === 'jgroups' ? 'JGroups' : member.details?.version ?? '–');

function duration(seconds) {
  if (seconds === undefined) return '–';
  const [size, unit] = [[86400, 'd'], [3600, 'h'], [60, 'min']].find(([size]) => seconds >= 2 * size) ?? [1, 's'];
  return `${Math.max(0, Math.floor(seconds / size))} ${unit}`;
}

function table(columns, rows) {
  const header = ([title, style = '']) => html('th', { class: style, scope: 'col' }, title);
  const row = cells => html('tr', {}, cells.map((cell, i) => html('td', { class: columns[i][1] ?? '' }, cell)));
  return html('table', {}, html('thead', {}, html('tr', {}, columns.map(header))), html('tbody', {}, rows.map(row)));
}

function drawHeadline() {
  const { cluster, agreement, headline, problems, members, timeline: [last] } = snapshot;
  const total = key => members.reduce((sum, m) => sum + (m.details?.rates?.[key] ?? 0), 0);
  const figure = (value, label) => html('span', {}, html('b', {}, value), ` ${label}`);
  const tone = agreement === 'agreed' && problems.length > 0 ? 'warn' : TONES[agreement];
  document.title = `${problems.length > 0 ? '⚠ ' : ''}${printable(cluster)} · rgroups`;
  $('headline').className = tone;
  show('headline',
    html('p', { class: 'muted' }, 'rgroups cluster ', html('b', {}, cluster), ' ', badge(agreement, agreement.replace('_', ' '))),
    html('h1', {}, headline),
    last && html('p', { class: 'muted' }, `Last change ${duration((Date.parse(snapshot.ts) - Date.parse(last.ts)) / 1000)} ago: ${last.text}`),
    snapshot.groups.map(g => g.coordination && html('p', { class: 'muted' }, `Store in view ${g.view}: ${g.coordination}`)),
    problems.filter(problem => problem !== headline).map(problem => html('p', { class: 'problem warn' }, problem)),
    html('div', { class: 'figures' },
      figure(count(total('messages_sent')), 'messages/s sent'),
      figure(`${bytes(total('bytes_sent'))}/s`, 'sent'),
      figure(count(total('retransmissions')), 'retransmissions/s')));
}

function rate(member, key) {
  const values = samples.get(member.id).map(rates => rates[key]);
  const top = Math.max(1, ...values);
  const points = values.map((value, i) => `${(i * SAMPLES) / Math.max(1, values.length - 1)},${(17 - (16 * value) / top).toFixed(1)}`);
  const line = svg('polyline', { points: points.join(' ') });
  const sparkline = svg('svg', { class: 'spark', viewBox: `0 0 ${SAMPLES} 18`, 'aria-hidden': true }, line);
  return [sparkline, html('span', { class: 'rate' }, count(member.details?.rates?.[key]))];
}

const action = (label, title, request) => html('button', { title, 'data-request': JSON.stringify(request) }, label);
const memberActions = ({ name: member }) => [
  action('Kill', 'Kill the process', { action: 'kill', member }),
  action('Pause', 'Pause the process for 10 s', { action: 'pause', member, ms: 10000 }),
  action('Slow', 'Read slowly under load for 30 s', { action: 'slow', member, ms: 30000 }),
  action('Partition', 'Cut it off from the other members', { action: 'isolate', member }),
];

function drawMembers() {
  const columns = [
    ['Member'], ['State'], ['View', 'secondary'], ['Address', 'secondary'], ['Version', 'secondary'],
    ['In/s', 'number'], ['Out/s', 'number'], ['Unread', 'number secondary'], ['Blocked by'],
    ...(token() ? [['Inject a fault', 'actions']] : []),
  ];
  const current = snapshot.members.map(member => [
    [
      html('button', { class: 'name', 'data-member': member.id, title: printable(member.name) }, member.name),
      member.is_coordinator && html('span', { title: 'coordinator' }, ' ★'),
      member.is_store_leader && html('span', { title: 'leader of the store' }, ' ◆'),
    ],
    badge(member.state, member.state_text), clip(snapshot.groups[member.group].view), member.address ?? '–',
    clip(version(member)), rate(member, 'messages_received'), rate(member, 'messages_sent'),
    bytes(member.details?.unread_bytes), clip(names(member.blocked_by) || '–'),
    ...(token() ? [memberActions(member)] : []),
  ]);
  show('members', table(columns, current));
  show('removed', snapshot.removed.map(({ name, ts, reason }) =>
    html('p', {}, html('b', {}, name), ' ', badge('removal', 'removed'), ' ', clock(ts), ` ${reason}`)));
  show('controls', token() ? [
    action('Heal', 'Remove all partitions', { action: 'heal' }),
    action('Add a member', 'Start another process', { action: 'add' }),
  ] : []);
}

function drawTopics() {
  const columns = [['Topic'], ['Slowest subscriber'], ['Unread', 'number'], ['Oldest unread', 'number'], ['Subscribers', 'wrap secondary']];
  const row = topic => {
    const slowest = snapshot.members[topic.slowest];
    const subscribers = names(topic.subscribers) + (topic.subscribers_truncated ? ' and possibly others' : '');
    return [clip(topic.name), slowest ? badge(slowest.state, clip(slowest.name)) : '–', bytes(topic.unread_bytes), duration(topic.oldest_unread_s), subscribers];
  };
  $('topics-panel').hidden = snapshot.topics.length === 0;
  $('topics-truncated').hidden = !snapshot.topics_truncated;
  show('topics', table(columns, snapshot.topics.map(row)));
}

function drawShards() {
  const columns = [['Name'], ['Shards', 'number'], ['Without an owner', 'number'], ['Shards per host', 'wrap']];
  const row = set => {
    const hosts = set.hosts.map(host => `${snapshot.members[host.member].name} (${host.shards})`);
    const unowned = set.unowned.length > 0 ? badge('no_response', String(set.unowned.length)) : '0';
    return [clip(set.name), String(set.count), unowned, hosts.join(', ') || '–'];
  };
  $('shards-panel').hidden = snapshot.shards.length === 0;
  show('shards', table(columns, snapshot.shards.map(row)));
}

function arrow([x1, y1], [x2, y2], gap) {
  const length = Math.hypot(x2 - x1, y2 - y1) - gap;
  const transform = `translate(${x1} ${y1}) rotate(${(Math.atan2(y2 - y1, x2 - x1) * 180) / Math.PI})`;
  return svg('path', { class: 'wait', transform, d: `M${gap} 0H${length}l-8 -4v8l8 -4` });
}

function ring(group, index) {
  const indices = snapshot.members.flatMap((member, i) => (member.group === index ? [i] : []));
  const n = indices.length;
  const dense = n >= DENSE_FROM;
  const [size, radius] = dense ? [7, Math.max(70, n * 3.2)] : [13, n > 1 ? 42 + n * 4 : 0];
  const angle = i => (2 * Math.PI * indices.indexOf(i)) / n - Math.PI / 2;
  const at = (i, r = radius) => [r * Math.cos(angle(i)), r * Math.sin(angle(i))];
  const shorten = name => ([...name].length > 10 ? `${[...name].slice(0, 9).join('')}…` : name);
  const node = i => {
    const member = snapshot.members[i];
    const [[x, y], [lx, ly]] = [at(i), at(i, radius + size + (dense ? 5 : 11))];
    const style = `node ${TONES[member.state]}`;
    const anchor = !dense && Math.abs(lx) < 1 ? 'middle' : lx > -0.01 ? 'start' : 'end';
    const turn = dense ? (angle(i) * 180) / Math.PI + (anchor === 'end' ? 180 : 0) : 0;
    return svg('g', { 'data-member': member.id },
      svg('title', {}, `${member.name}: ${member.state_text}`),
      member.kind === 'jgroups'
        ? svg('rect', { class: style, x: x - size, y: y - size, width: 2 * size, height: 2 * size, rx: 2 })
        : svg('circle', { class: style, cx: x, cy: y, r: size }),
      member.is_coordinator && svg('text', { x, y, 'text-anchor': 'middle' }, '★'),
      svg('text', { transform: `translate(${lx} ${ly}) rotate(${turn})`, 'text-anchor': anchor }, shorten(member.name)));
  };
  const waits = indices.flatMap(i => snapshot.members[i].blocked_by
    .filter(j => j !== i && indices.includes(j)).map(j => arrow(at(i), at(j), size + 3)));
  const label = 8 * Math.max(1, ...indices.map(i => shorten(snapshot.members[i].name).length));
  const [w, h] = [Math.max(radius, 54) + size + 14 + label, Math.max(radius, 54) + size + 22 + (dense ? label : 0)];
  const caption = `View ${group.view}, ${plural(group.size, 'member')}`;
  return html('figure', { class: dense ? 'large' : '' },
    svg('svg', { viewBox: `${-w} ${-h} ${2 * w} ${2 * h}`, role: 'img', 'aria-label': printable(caption) },
      svg('circle', { class: 'ring', r: radius }), waits, indices.map(node)),
    html('figcaption', {}, caption));
}

function drawMatrix() {
  const members = snapshot.members.slice(0, MATRIX_LIMIT);
  const dense = members.length >= DENSE_FROM;
  const row = sender => {
    const credits = new Map(sender.details?.peers.map(peer => [peer.member, peer.credit]));
    const cell = (receiver, j) => {
      const share = Number.isFinite(credits.get(j)) && sender.details.max_credit ? credits.get(j) / sender.details.max_credit : null;
      const [tone, text] = sender.blocked_by.includes(j) ? ['bad', 'blocked']
        : share !== null ? [share < 0.25 ? 'warn' : 'good', `${Math.round(100 * share)} %`]
          : credits.has(j) ? ['good', 'open'] : ['plain', '–'];
      return html('td', { class: tone, title: printable(`${sender.name} → ${receiver.name}: ${text}`) }, !dense && text);
    };
    return html('tr', {}, html('th', { scope: 'row' }, clip(sender.name)), members.map(cell));
  };
  show('matrix',
    html('table', { class: dense ? 'matrix dense' : 'matrix' },
      html('thead', {}, html('tr', {}, html('th', {}), members.map(m => html('th', { scope: 'col' }, clip(m.name))))),
      html('tbody', {}, members.map(row))),
    snapshot.members.length > MATRIX_LIMIT && html('p', { class: 'legend' }, `Only the first ${MATRIX_LIMIT} members are shown.`));
}

function drawTimeline() {
  const columns = [['Time'], ['View'], ['Members', 'number secondary'], ['Kind', 'secondary'], ['Change', 'wrap']];
  show('timeline', table(columns, snapshot.timeline.map(c => [clock(c.ts), clip(c.view), c.size, badge(c.kind, c.kind), c.text])));
}

function drawDetail() {
  if (selected === null) return;
  const member = snapshot.members.find(m => m.id === selected);
  const title = text => html('div', { class: 'title' }, html('h2', {}, text), html('button', { 'data-close': '' }, 'Close'));
  if (!member) return show('detail', title('This member is no longer in a view'));
  const d = member.details;
  const both = (pair, format) => `${format(pair.sent)} sent, ${format(pair.received)} received`;
  const role = s => (s.is_leader ? 'the leader' : s.is_voter ? 'a voter' : 'not a voter');
  const store = s => `${s.availability.replace('NoQuorum', 'no quorum').toLowerCase()}, `
    + `${s.reachable_voters} of ${plural(s.voters, 'voter')} reachable, target ${s.target_voters}, `
    + `${bytes(s.bytes)} of ${bytes(s.quota)}; this member is ${role(s)} and holds ${plural(s.locks_held, 'lock')}`;
  const facts = [
    ['State', badge(member.state, member.state_text)], ['Id', member.id], ['Address', member.address ?? 'unknown'],
    ['View', `${snapshot.groups[member.group].view}${member.is_coordinator ? ', coordinator' : ''}`], ['Version', version(member)],
    ...Object.entries(member.metadata).map(([key, value]) => [`Metadata ${key}`, value]),
    ...(d ? [
      ['Uptime', duration(d.uptime_s)], ['Messages', both(d.messages, count)], ['Bytes', both(d.bytes, bytes)],
      ['Retransmissions', count(d.retransmissions)], ['Unread', bytes(d.unread_bytes)],
      ['Time blocked', d.rates ? `${Math.round(100 * d.rates.blocked)} %` : '–'],
      ...(d.store ? [['Store', store(d.store)]] : []), ['Protocols', d.protocols.join(' › ')],
    ] : []),
  ];
  const peer = p => [
    clip(snapshot.members[p.member].name), bytes(p.credit), count(p.undelivered),
    p.is_suspected ? badge('removal', 'suspected') : member.blocked_by.includes(p.member) ? badge('slow', 'blocking') : '',
  ];
  const missing = member.kind === 'jgroups' ? 'A JGroups member reports only its view.' : 'This member has sent no report.';
  show('detail', title(member.name),
    html('dl', {}, facts.map(([term, value]) => [html('dt', {}, term), html('dd', {}, value)])),
    d ? html('div', { class: 'scroll' }, table([['Peer'], ['Credit left', 'number'], ['Undelivered', 'number'], ['']], d.peers.map(peer)))
      : html('p', { class: 'muted' }, missing));
}

function update(next) {
  [snapshot, updatedAt] = [next, Date.now()];
  const extended = m => [...(samples.get(m.id) ?? []), ...(m.details?.rates ? [m.details.rates] : [])].slice(-SAMPLES);
  samples = new Map(snapshot.members.map(m => [m.id, extended(m)]));
  drawHeadline();
  drawMembers();
  drawTopics();
  drawShards();
  show('graph', snapshot.groups.map(ring));
  drawMatrix();
  drawTimeline();
  drawDetail();
  checkConnection();
}

function checkConnection() {
  const age = Date.now() - updatedAt;
  const isStale = age > STALE_MS && !document.hidden;
  document.body.classList.toggle('stale', isStale);
  $('connection').hidden = !isStale;
  show('connection', isStale && `Connection lost; reconnecting. The last update was ${duration(age / 1000)} ago.`);
  if (stream?.readyState === EventSource.CLOSED) connect();
}

// A hidden page does not keep the server querying the cluster.
function connect() {
  stream?.close();
  stream = document.hidden ? null : new EventSource('api/v1/events');
  stream?.addEventListener('snapshot', event => update(JSON.parse(event.data)));
}

async function perform(body, label) {
  const report = (tone, text) => {
    Object.assign($('result'), { hidden: false, className: tone });
    show('result', `${label}: ${text.trim()}`);
  };
  report('plain', 'in progress…');
  try {
    const headers = { Authorization: `Bearer ${token()}`, 'Content-Type': 'application/json' };
    const response = await fetch('api/v1/actions', { method: 'POST', headers, body });
    const isJson = response.headers.get('Content-Type') === 'application/json';
    report(response.ok ? 'plain' : 'bad', isJson ? (await response.json()).text : await response.text());
  } catch (error) {
    report('bad', `the request failed: ${error.message}`);
  }
}

document.addEventListener('click', ({ target }) => {
  const element = target.closest('[data-request], [data-member], [data-close]');
  if (element?.dataset.request) perform(element.dataset.request, element.textContent);
  else if (element?.dataset.member) {
    selected = element.dataset.member;
    drawDetail();
    $('detail').showModal();
  } else if (element) $('detail').close();
});
$('detail').addEventListener('close', () => { selected = null; });
document.addEventListener('visibilitychange', connect);
setInterval(checkConnection, 1000);
connect();
