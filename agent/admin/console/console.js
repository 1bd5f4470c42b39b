// Refreshes the page while it is visible, and says so when it cannot. It also shows chart values under the pointer, and
// highlights the hovered node in both the ring and the table. Without JavaScript the whole page reloads instead.
'use strict';
(() => {
  const main = document.getElementById('main');
  const live = document.getElementById('live');
  let pointer = null; // {x}: horizontal position over a plot, from 0 to 1

  const number = {
    rate: v => v < 10 ? v.toFixed(1) : Math.round(v).toLocaleString('en'),
    micros: v => v <= 0 ? '–' : v < 1000 ? v.toFixed(0) + ' µs' : v < 1e6 ? (v / 1000).toFixed(v < 1e4 ? 1 : 0) + ' ms' : (v / 1e6).toFixed(1) + ' s',
    percent: v => (v * 100).toFixed(0) + '%',
    bytes: v => {
      const power = Math.min(4, Math.max(0, Math.floor(Math.log2(v) / 10)));
      return (v / 1024 ** power).toFixed(power ? 1 : 0) + ' ' + ['B', 'KiB', 'MiB', 'GiB', 'TiB'][power];
    },
    throughput: v => number.bytes(v) + '/s',
  };
  const clock = seconds => new Date(seconds * 1000).toISOString().slice(location.search.includes('span=90d') ? 0 : 11, 19).replace('T', ' ') + ' UTC';

  function point() {
    for (const [i, plot] of main.querySelectorAll('.plot').entries()) {
      const svg = plot.querySelector('svg'), out = plot.querySelector('output');
      svg.querySelector('.needle')?.remove();
      const lines = [...svg.querySelectorAll('.line')];
      if (!pointer || !lines.length) { out.textContent = ''; continue; }
      const values = lines.map(l => l.dataset.values.split(' ').map(Number));
      const count = values[0].length, at = Math.round(pointer.x * (count - 1));
      const needle = document.createElementNS('http://www.w3.org/2000/svg', 'path');
      needle.setAttribute('class', 'needle');
      needle.setAttribute('d', `M${600 * at / Math.max(count - 1, 1)} 0V120`);
      svg.append(needle);
      const said = lines.map((l, k) => (values[k][at] < 0 ? '–' : number[plot.dataset.unit](values[k][at])) + ' ' + l.dataset.name);
      out.textContent = clock(plot.dataset.end - (count - 1 - at) * plot.dataset.step) + ': ' + said.join(', ');
    }
  }

  function track(e) {
    const svg = e.target.closest?.('.plot .area')?.querySelector('svg');
    const box = svg?.getBoundingClientRect();
    const was = pointer;
    pointer = box ? { x: Math.min(1, Math.max(0, (e.clientX - box.left) / box.width)) } : null;
    if (pointer || was) point();
  }
  main.addEventListener('pointermove', track);
  main.addEventListener('pointerdown', track);
  main.addEventListener('pointerleave', e => {
    if (e.pointerType === 'touch') return; // a finger leaves at the end of each tap
    pointer = null;
    point();
  });

  function pick(id) {
    for (const n of main.querySelectorAll('[data-node]')) n.classList.toggle('pick', n.dataset.node === id);
  }
  main.addEventListener('pointerover', e => pick(e.target.closest?.('[data-node]')?.dataset.node));

  // Replacing an element between pointerdown and pointerup would swallow the click.
  let pressed = false;
  addEventListener('pointerdown', () => { pressed = true; }, true);
  for (const end of ['pointerup', 'pointercancel', 'blur']) addEventListener(end, () => { pressed = false; }, true);

  const lateMillis = 10000; // a refresh that is overdue by this much makes the page stale, whatever the reason
  const timeoutMillis = 20000; // longer than the node works on a page
  const everyMillis = () => Number(main.dataset.every) * 1000;
  let updated = Date.now(); // when the content was last replaced
  let attempted = Date.now(); // when the last request ended
  let fetching = 0; // when the running request began; 0 if there is none
  let hasFailed = false; // the last request

  // Returns why the content must not be replaced now, or ''.
  function pauseReason() {
    if (document.hidden) return 'Paused while the page is hidden';
    if (!document.getSelection().isCollapsed) return 'Paused while text is selected';
    return '';
  }

  // Returns why the content may be outdated, or ''.
  function staleReason() {
    const overdueMillis = Date.now() - updated - everyMillis();
    if (overdueMillis > 0 && pauseReason()) return pauseReason();
    if (hasFailed || (fetching && Date.now() - fetching > lateMillis)) return 'The node is not responding';
    if (overdueMillis > lateMillis) return pressed ? 'Paused while a button is held' : 'Waiting for the node';
    return '';
  }

  function showStatus() {
    const reason = everyMillis() ? staleReason() : '';
    let text = everyMillis() ? 'live' : 'not refreshed';
    if (reason) text = `${reason}. This page is from ${main.dataset.at} UTC.`;
    document.body.classList.toggle('stale', reason !== '');
    if (live.textContent !== text) live.textContent = text; // a screen reader announces every assignment
  }

  // Replaces the content, and keeps the highlighted node, the scroll positions and the keyboard focus.
  function replace(next) {
    const picked = main.querySelector('.pick')?.dataset.node;
    const scrolled = [...main.querySelectorAll('.wide')].map(w => w.scrollLeft);
    const focused = document.activeElement;
    const peers = () => [...main.querySelectorAll(focused.tagName)].filter(e => e.href === focused.href);
    const place = peers().indexOf(focused);

    main.replaceChildren(...next.childNodes);
    Object.assign(main.dataset, next.dataset);

    main.querySelectorAll('.wide').forEach((w, i) => { w.scrollLeft = scrolled[i] || 0; });
    if (place >= 0) peers()[place]?.focus({ preventScroll: true });
    pick(picked);
    point();
  }

  async function refresh() {
    const response = await fetch(location.href, { cache: 'no-store', signal: AbortSignal.timeout(timeoutMillis) });
    if (response.status === 401 || response.status === 403) { // the session has ended; show the login form
      location.reload();
      return;
    }
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    const next = page.getElementById('main');
    if (!next) throw new Error('the response is no console page');
    if (pressed || pauseReason()) return;
    replace(next);
    document.title = page.title;
    updated = Date.now();
  }

  async function tick() {
    showStatus();
    const isDue = everyMillis() > 0 && Math.abs(Date.now() - attempted) >= everyMillis();
    if (!isDue || fetching || pauseReason()) return;

    fetching = Date.now();
    hasFailed = await refresh().then(() => false, () => true);
    fetching = 0;
    attempted = Date.now();
    showStatus();
  }

  if (live) { // the login form has no status, and is never refreshed
    setInterval(tick, 250);
    document.addEventListener('visibilitychange', tick);
    tick();
  }
})();
