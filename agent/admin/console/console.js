// Refreshes the page while it is visible, shows chart values under the pointer, and highlights
// the hovered node in both the ring and the table. Without JavaScript the whole page reloads instead.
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

  main.addEventListener('pointermove', e => {
    const svg = e.target.closest?.('.plot .area')?.querySelector('svg');
    const box = svg?.getBoundingClientRect();
    const was = pointer;
    pointer = box ? { x: Math.min(1, Math.max(0, (e.clientX - box.left) / box.width)) } : null;
    if (pointer || was) point();
  });
  main.addEventListener('pointerleave', () => { pointer = null; point(); });
  main.addEventListener('pointerover', e => {
    const id = e.target.closest?.('[data-node]')?.dataset.node;
    for (const n of main.querySelectorAll('[data-node]')) n.classList.toggle('pick', n.dataset.node === id);
  });

  // Replacing an element between pointerdown and pointerup would swallow the click.
  let pressed = false;
  addEventListener('pointerdown', () => { pressed = true; }, true);
  for (const end of ['pointerup', 'pointercancel', 'blur']) addEventListener(end, () => { pressed = false; }, true);

  let lost = false;
  async function refresh() {
    const every = Number(main.dataset.every) * 1000;
    if (!every) return;
    if (!document.hidden && document.getSelection().isCollapsed) {
      try {
        const answer = await fetch(location.href, { cache: 'no-store' });
        if (answer.status === 401 || answer.status === 403) { // the session has ended; show the login form
          location.reload();
          return;
        }
        const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
        const next = page.getElementById('main');
        if (!next) throw new Error('no page');
        if (pressed) {
          setTimeout(refresh, every);
          return;
        }
        const picked = main.querySelector('.pick')?.dataset.node;
        const scrolled = [...main.querySelectorAll('.wide')].map(w => w.scrollLeft);
        main.replaceChildren(...next.childNodes);
        main.querySelectorAll('.wide').forEach((w, i) => { w.scrollLeft = scrolled[i] || 0; });
        if (picked) for (const n of main.querySelectorAll('[data-node]')) n.classList.toggle('pick', n.dataset.node === picked);
        document.title = page.title;
        lost = false;
        point();
      } catch {
        lost = true;
      }
      live.className = lost ? 'lost' : '';
      live.textContent = lost ? 'node not responding' : 'live';
    }
    setTimeout(refresh, every);
  }
  if (Number(main.dataset.every)) {
    live.textContent = 'live';
    setTimeout(refresh, Number(main.dataset.every) * 1000);
  }
})();
