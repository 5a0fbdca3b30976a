// Adds line numbers, indentation and links to lines to the text area of a config entry.
//
// An entry may have megabytes, so a key reads only the text near the caret, and only the visible lines
// have numbers.
'use strict';

const SAMPLED_CHARS = 8000;
// What decides the indentation is this close to the start or the end of a line.
const LINE_EDGE_CHARS = 500;
const MODIFIER_KEYS = ['Shift', 'Control', 'Alt', 'Meta'];

// Returns a function that scrolls a line to the middle.
function numberLines(field) {
  const gutter = field.previousElementSibling;
  const numbers = gutter.firstElementChild;
  let rows = 1;

  // A browser rounds the height of a line, depending on the zoom, and the error would add up.
  const lineHeight = () => numbers.getBoundingClientRect().height / rows;

  function draw() {
    const height = lineHeight();
    if (!height) {
      return;
    }
    const { scrollTop, scrollHeight, clientHeight } = field;
    const padding = parseFloat(getComputedStyle(field).paddingTop);
    rows = Math.ceil(clientHeight / height) + 1;
    const count = scrollHeight > clientHeight
      ? Math.round((scrollHeight - 2 * padding) / height)
      : field.value.split('\n', rows).length;
    const first = Math.max(0, Math.floor((scrollTop - padding) / height));
    numbers.textContent = Array.from({ length: rows }, (_, row) => `${first + row < count ? first + row + 1 : ''}\n`).join('');
    numbers.style.top = `${padding + first * height - scrollTop}px`;
    gutter.style.setProperty('--digits', String(count).length);
  }

  numbers.textContent = '\n';
  // One command may cause many events.
  let frame = 0;
  field.addEventListener('input', () => {
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(draw);
  });
  field.addEventListener('scroll', draw);
  addEventListener('resize', draw);
  new ResizeObserver(() => requestAnimationFrame(draw)).observe(field);
  return line => {
    field.scrollTo(0, line * lineHeight() - field.clientHeight / 2);
  };
}

// As on the node, the name decides unless the type does.
function isYaml({ form, dataset }) {
  const kind = form.elements.type?.value ?? dataset.kind;
  return ['', 'text', 'unset'].includes(kind) ? /\.ya?ml$/i.test(form.elements.dataId.value.trim()) : kind === 'yaml';
}

function lineStart(text, at) {
  return at && text.lastIndexOf('\n', at - 1) + 1;
}

function lineEnd(text, at) {
  const end = text.indexOf('\n', at);
  return end < 0 ? text.length : end;
}

// The most frequent step of indentation around the caret.
function indentUnit(field) {
  const from = Math.max(0, field.selectionStart - SAMPLED_CHARS);
  const lines = field.value.slice(from, from + 2 * SAMPLED_CHARS).split('\n').slice(from ? 1 : 0).filter(line => line.trim());
  if (!isYaml(field) && lines.some(line => line.startsWith('\t'))) {
    return '\t';
  }
  const votes = new Map([2, 4, 3, 8].map(width => [width, 0]));
  lines.slice(1).forEach((line, above) => {
    // The keys of a list item are aligned with its first one, which is no step.
    const step = line.search(/\S/) - lines[above].match(/^ *(- +)*/)[0].length;
    if (votes.has(step)) {
      votes.set(step, votes.get(step) + 1);
    }
  });
  return ' '.repeat([...votes].reduce((best, next) => (next[1] > best[1] ? next : best))[0]);
}

// Only a command keeps the browser's undo history.
function replaceRange(field, start, end, text) {
  field.setSelectionRange(start, end);
  // Chromium's `insertText` lays out the whole text again for each line. Firefox has only that command.
  const isInserted = text.split('\n', 3).length > 2
    && document.execCommand('insertHTML', false, text.replaceAll('&', '&amp;').replaceAll('<', '&lt;'));
  if (!isInserted) {
    document.execCommand(text ? 'insertText' : 'delete', false, text);
  }
}

// Indents or outdents the lines that the selection touches.
function shiftLines(field, unit, isOutdent) {
  const { value, selectionStart, selectionEnd, selectionDirection, scrollLeft, scrollTop } = field;
  const start = lineStart(value, selectionStart);
  const last = selectionEnd > selectionStart ? lineStart(value, selectionEnd - 1) : start;
  const end = last + value.slice(last, last + LINE_EDGE_CHARS).match(/^[ \t]*/)[0].length;
  const lines = value.slice(start, end).split('\n');
  // A single line moves to the next multiple of the unit. Several keep their relative positions.
  const excess = lines.length > 1 ? 0 : lines[0].length % unit.length;
  const outdent = new RegExp(`^(\t| {1,${excess || unit.length}})`);
  const isSkipped = (line, index) => !line && index < lines.length - 1;
  const shifted = lines.map((line, index) => {
    if (isOutdent) {
      return line.replace(outdent, '');
    }
    return isSkipped(line, index) ? line : unit.slice(excess) + line;
  });
  const text = shifted.join('\n');
  const growth = text.length - (end - start);
  if (!growth) {
    return;
  }
  replaceRange(field, start, end, text);
  const keepsStart = selectionStart === start && selectionEnd > start;
  const newStart = keepsStart ? start : Math.max(start, selectionStart + shifted[0].length - lines[0].length);
  const newLast = start + text.length - shifted.at(-1).length;
  field.setSelectionRange(newStart, Math.max(newLast, selectionEnd + growth), selectionDirection);
  field.scrollTo(scrollLeft, lines.length > 1 ? scrollTop : field.scrollTop);
}

// The indentation of a line that is inserted at the caret.
function nextIndent(field, unit) {
  const before = field.value.slice(lineStart(field.value, field.selectionStart), field.selectionStart);
  const [head, tail] = [before.slice(0, LINE_EDGE_CHARS), before.slice(-LINE_EDGE_CHARS)];
  if (!isYaml(field)) {
    return head.match(/^[ \t]*/)[0] + (/[[{]\s*$/.test(tail) ? unit : '');
  }
  const [prefix, indent, dashes] = head.match(/^( *)((?:- +)*)/);
  const code = tail.replace(/(^|\s)#.*/, '').trimEnd();
  const isKey = /^("[^"]*"|'[^']*'|[^"'[{#][^#]*):(\s|$)/.test(head.slice(prefix.length));
  // After a list item comes its next key, or else the next item.
  const margin = dashes && isKey ? ' '.repeat(prefix.length) : indent;
  const opens = /(:( +[&!]\S+)*|(:|^ *-)( +[&!]\S+)* +[|>][-+\d]*|[[{]|^ *-)$/.test(code);
  return margin + (opens ? unit : '');
}

// Tab indents only after a click or another key in the field, so it passes through the form as usual.
// Returns a function that makes it indent.
function handleKeys(field) {
  let tabIndents = false;
  let unit = null;

  function onKey(event) {
    // Safari ends a composition before its last key, which has this code.
    if (event.isComposing || event.keyCode === 229 || MODIFIER_KEYS.includes(event.key)) {
      return;
    }
    if (event.key !== 'Tab') {
      tabIndents = event.key !== 'Escape';
    }
    const isTab = event.key === 'Tab' && tabIndents;
    if (event.ctrlKey || event.altKey || event.metaKey || !(isTab || event.key === 'Enter')) {
      return;
    }
    event.preventDefault();
    const step = unit ?? indentUnit(field);
    if (isTab) {
      shiftLines(field, step, event.shiftKey);
    } else {
      replaceRange(field, field.selectionStart, field.selectionEnd, `\n${nextIndent(field, step)}`);
    }
    // A second Tab must not take the first one's result for the width of the text.
    unit = isTab ? step : null;
  }

  const activate = () => { tabIndents = true; };
  field.addEventListener('keydown', onKey);
  field.addEventListener('pointerdown', activate);
  field.addEventListener('compositionstart', activate);
  field.addEventListener('input', () => { unit = null; });
  // The field stays active while the user is in another window.
  field.addEventListener('blur', () => { tabIndents &&= document.activeElement === field; });
  return activate;
}

function selectLine(field, line) {
  const { value } = field;
  let start = 0;
  for (let number = 1; number < line && value.includes('\n', start); number += 1) {
    start = lineEnd(value, start) + 1;
  }
  field.focus({ preventScroll: true });
  field.setSelectionRange(start, lineEnd(value, start));
}

function enhanceEditor(field) {
  const scrollToLine = numberLines(field);
  const activateTab = handleKeys(field);
  const hint = document.getElementById('keys');
  hint.hidden = false;
  field.setAttribute('aria-describedby', hint.id);
  field.form.addEventListener('click', event => {
    const line = Number(event.target.closest('a[data-line]')?.dataset.line);
    if (line) {
      event.preventDefault();
      selectLine(field, line);
      activateTab();
      scrollToLine(line);
      field.scrollIntoView({ block: 'center' });
    }
  });
}

document.querySelectorAll('textarea.content').forEach(enhanceEditor);
