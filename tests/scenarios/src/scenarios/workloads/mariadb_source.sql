-- The source of the guide to moving in, with each of its traps. An administrator creates it.
CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, name TEXT, image BLOB);
INSERT INTO item (name, image) VALUES ('DEFINER=`root`@`localhost`', 0xff00fe), ('\n) ENGINE=MyISAM', NULL), ('USE `x`', '');
CREATE TABLE visit (item INT, note CHAR(10)) ENGINE=MyISAM ROW_FORMAT=FIXED;
INSERT INTO visit VALUES (1, 'a'), (1, 'a');
CREATE TABLE tag (id INT PRIMARY KEY) ENGINE=Aria;
CREATE SEQUENCE invoice;
CREATE VIEW names AS SELECT name FROM item;
CREATE TRIGGER noted BEFORE INSERT ON visit FOR EACH ROW SET NEW.note = 'trigger';
CREATE FUNCTION twice(n INT) RETURNS INT RETURN 2 * n;
CREATE PROCEDURE record(n INT) INSERT INTO visit (item) VALUES (n);
CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO DELETE FROM visit;
